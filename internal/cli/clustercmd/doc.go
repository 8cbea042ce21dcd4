// Package clustercmd holds the subcommands of "cluster".
package clustercmd
