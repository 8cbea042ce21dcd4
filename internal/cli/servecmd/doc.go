// Package servecmd holds the commands that run a server: "serve" and "node".
package servecmd
