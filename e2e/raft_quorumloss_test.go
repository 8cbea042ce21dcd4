//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// pushRunnable pushes an image that containerd can unpack, and returns its digest.
func pushRunnable(t *testing.T, p *process, repository, tag string) string {
	t.Helper()
	const size = 6 << 20 // more than one chunk
	layer := registrytest.Layer(registrytest.Tar("data", strings.Repeat(tag[:1], size)))
	return p.api(t).Push(repository, registrytest.ImageFor(runtime.GOARCH, layer), tag).Digest.String()
}

// While two of three machines are down, containerd can pull from the third machine by digest, or
// also by tag, once the operator has opted in.
func TestContainerdPullsWithoutQuorum(t *testing.T) {
	t.Parallel()
	w := startFormed(t, "elliptics-registry", 1)
	last := w.registries[2]
	// A push through this machine guarantees that the machine has applied the changes.
	first, second := pushRunnable(t, last.process, "app", "a"), pushRunnable(t, last.process, "app", "b")
	pushRunnable(t, last.process, "app", "c")
	w.awaitComplete()
	address := startContainerd(t)
	pull := func(reference string) (string, error) {
		return command(t, nil, "ctr", append(address, "images", "pull", "--plain-http", "--snapshotter", "native", last.addr+"/app"+reference)...)
	}

	w.registries[0].kill()
	w.registries[1].kill()
	out, err := pull("@" + first)
	require.ErrorContains(t, fmt.Errorf("%s: %w", out, err), "503")

	file := last.args[len(last.args)-1]
	text := filetest.Read(t, file)
	restartWith := func(staleReads string) {
		last.kill()
		filetest.Write(t, file, strings.Replace(text, "embedded:", "stalereads: "+staleReads+", embedded:", 1))
		w.start(last)
	}
	restartWith("digests")
	out, err = pull("@" + second)
	require.NoError(t, err, out)
	out, err = pull(":c")
	require.ErrorContains(t, fmt.Errorf("%s: %w", out, err), "503")
	body := last.api(t).Expect(http.StatusOK, http.MethodGet, "/readyz", nil).Text()
	require.Contains(t, body, `"degraded"`)

	restartWith("all")
	out, err = pull(":c")
	require.NoError(t, err, out)
}
