// Package scancmd holds the commands that scan and search images, and manage exceptions to pull
// rules.
package scancmd
