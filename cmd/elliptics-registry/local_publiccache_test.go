package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
)

// No server runs with the public address, which only the commands read.
func TestCommandsAddNoLocalImageToAPublicCache(t *testing.T) {
	t.Parallel()
	const refusal = `would hide "shop/app"`
	const onlyCache = "mirror: {only: true, registries: [docker.io]}\n"
	source := clitest.NewBucketSite(t, s3test.NewServer(t))
	pusher := source.Serve()
	pusher.Image("shop/app", "1", "anna", "private", nil)
	pusher.Image("docker.io/library/app", "1", "anna", "public", nil)
	pusher.Delete("shop/app", pusher.Image("shop/app", "deleted", "anna", "deleted", nil), "anna")
	export := filepath.Join(source.Dir, "export")
	source.Run(0, "export "+export)
	source.Run(0, "bucket sync")
	source.Stop()

	source.Configure("http: {addr: '127.0.0.1:0'}\n", "http: {addr: ':5000'}\n"+onlyCache)
	require.Contains(t, source.Run(cli.StatusUsage, "undelete shop/app:deleted"), refusal)
	require.NoError(t, os.RemoveAll(filepath.Join(source.Dir, "data")))
	require.Contains(t, source.Run(cli.StatusUsage, "restore s3://images/production --claim"), refusal)
	require.Contains(t, source.Run(cli.StatusUsage, "import "+export), refusal)
	require.NotContains(t, source.Run(0, "ls"), "app")
	source.Run(0, "import "+export+" docker.io")
	source.Configure(onlyCache, onlyCache+"auth: none\n")
	source.Run(0, "import "+export)

	// The server may have flags that the command's configuration lacks.
	cache := clitest.NewSite(t, onlyCache)
	cache.Run(0, "import "+export+" docker.io")
	cache.Write("data/protections.json", `{"publiccache": ["docker.io"]}`)
	require.Contains(t, cache.Run(cli.StatusUsage, "import "+export), refusal)
	require.NoError(t, cache.Start())
	cache.Run(0, "import "+export)
}
