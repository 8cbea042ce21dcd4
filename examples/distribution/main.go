// Command distribution is the registry of CNCF Distribution with the storage driver "elliptics".
// Importing package driver registers the driver; the rest is Distribution's own command. To try it
// locally:
//
//	elliptics-registry node --data /tmp/node --listen 127.0.0.1:1025
//	go run ./examples/distribution serve examples/distribution/config.yml
package main

import (
	"os"

	"github.com/distribution/distribution/v3/registry"
	_ "github.com/distribution/distribution/v3/registry/auth/htpasswd"
	_ "github.com/distribution/distribution/v3/registry/auth/token"

	_ "github.com/elliptics-registry/elliptics-registry/driver" // storage.elliptics
)

func main() {
	if registry.RootCmd.Execute() != nil {
		os.Exit(1)
	}
}
