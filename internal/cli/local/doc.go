// Package local finds the configuration of the registry on this machine, and opens its storage and
// its logs for a command.
package local
