// Command elliptics-registry is a container registry in one binary. Its subcommands are in the
// packages below internal/cli.
package main

import (
	"os"
	"time"
	_ "time/tzdata" // for systems without time zones, such as the container image

	_ "golang.org/x/crypto/x509roots/fallback" // for systems without CA certificates

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

// version and commit are set by release builds, with -ldflags "-X main.version=v1.2.3 -X
// main.commit=0123456789ab".
var version, commit string

func main() {
	cli.Version, cli.Commit = version, commit
	setLocalTime()
	memory.TuneCollector()
	os.Exit(rootcmd.Run(os.Args[1:]))
}

// setLocalTime sets time.Local from the TZ variable, which would otherwise have no effect in the
// container image.
//
// Go loads the local zone only once, on first use. An imported TOML library triggers that load
// during package initialization, before time/tzdata has registered its zone database. The container
// image has no other zone database, so Go falls back to UTC.
func setLocalTime() {
	if name := os.Getenv("TZ"); name != "" {
		if zone, err := time.LoadLocation(name); err == nil {
			time.Local = zone
		}
	}
}
