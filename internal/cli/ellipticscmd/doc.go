// Package ellipticscmd holds the subcommands of "elliptics", which work on Elliptics records and
// servers.
package ellipticscmd
