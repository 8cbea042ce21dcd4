//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The disk is mounted again, but the registry still has the files of the earlier mount open.
func TestDeadMountFailsTheHealthChecks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	disk := mountFaulty(t, dir)
	debug := porttest.Address(t)
	config := filetest.Write(t, filepath.Join(t.TempDir(), "config.yml"), fmt.Sprintf(`version: 0.1
http: {debug: {addr: %q}}
storage: {elliptics: {embedded: %q}}
health: {storagedriver: {enabled: true, interval: 100ms}}
`, debug, filepath.Join(disk.mount, "data")))
	p := serve(t, "--config", config)
	image := p.api(t).Push("app", registrytest.Image("layer"), "1")
	awaitHTTP(t, "http://"+debug+"/debug/health", http.StatusOK)

	require.NoError(t, disk.cmd.Process.Kill())
	require.Error(t, disk.cmd.Wait())
	disk.ended = true
	require.NoError(t, syscall.Unmount(disk.mount, syscall.MNT_DETACH))
	disk = mountFaulty(t, dir)

	awaitHTTP(t, p.url("/readyz"), http.StatusServiceUnavailable)
	awaitHTTP(t, "http://"+debug+"/debug/health", http.StatusServiceUnavailable)
	status, err := command(t, nil, "elliptics-registry", "status", p.url(""))
	require.Error(t, err)
	require.Contains(t, strings.Join(strings.Fields(status), " "), "restart the registry")
	require.NotContains(t, status, "storage-directory-missing")

	p.kill()
	p = serve(t, "--config", config)
	p.api(t).Pull("app", "1", image)
	p.stop()
	disk.unmount()
}
