// Command distribution is the registry of CNCF Distribution with only its filesystem driver, which
// avoids building the SDKs of three clouds.
package main

import (
	"github.com/distribution/distribution/v3/registry"
	_ "github.com/distribution/distribution/v3/registry/auth/htpasswd"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
)

func main() {
	// Ignore the error: Execute prints errors itself, and the command sets the exit status.
	_ = registry.RootCmd.Execute()
}
