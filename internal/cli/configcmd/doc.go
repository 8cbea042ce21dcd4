// Package configcmd holds the commands that write, convert, and check a configuration and its
// certificate.
package configcmd
