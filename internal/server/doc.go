// Package server is the server. It combines the protocol (package api) with the
// images in the storage (packages images and storage), and adds TLS, logs, health
// checks, metrics, and graceful shutdown. It expects a validated configuration
// (package config).
package server
