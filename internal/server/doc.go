// Package server listens, routes, reloads, and stops. New assembles a registry from the packages
// below this one, none of which imports it. It expects a validated configuration (package config).
package server
