//go:build e2e

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// rangeLog is a proxy that records which ranges the registry has served.
type rangeLog struct {
	addr string

	mu     sync.Mutex
	ranges []string // the Range header of each request that got status 206
}

// newRangeLog starts the proxy. If holdWhole is true, it holds back the body of each response with
// status 200 until a range has been served.
func newRangeLog(t *testing.T, p *process, holdWhole bool) *rangeLog {
	l := &rangeLog{}
	first := make(chan struct{})
	recorded := sync.OnceFunc(func() { close(first) })
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: p.addr})
	proxy.FlushInterval = -1
	proxy.ModifyResponse = func(r *http.Response) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if r.StatusCode == http.StatusPartialContent {
			l.ranges = append(l.ranges, r.Request.Header.Get("Range"))
			recorded()
		}
		if r.StatusCode == http.StatusOK && holdWhole {
			r.Body = heldBody{r.Body, first}
		}
		return nil
	}
	s := httptest.NewServer(proxy)
	t.Cleanup(s.Close)
	t.Cleanup(recorded)
	l.addr = s.Listener.Addr().String()
	return l
}

// heldBody blocks reads until the channel is closed.
type heldBody struct {
	io.ReadCloser
	until <-chan struct{}
}

func (b heldBody) Read(p []byte) (int, error) {
	<-b.until
	return b.ReadCloser.Read(p)
}

// take returns the recorded ranges, and clears the log.
func (l *rangeLog) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	ranges := l.ranges
	l.ranges = nil
	return ranges
}

// writeRoot writes a root file system with the given files, and returns the archive's path.
func writeRoot(t *testing.T, files [][]byte) string {
	var entries []string
	for i, b := range files {
		entries = append(entries, fmt.Sprint("file-", i), string(b))
	}
	return filetest.Temp(t, "root.tar", string(registrytest.Tar(entries...)))
}

// Podman updates a zstd:chunked image by requesting the ranges of the changed files at once.
func TestPodmanPartialPull(t *testing.T) {
	t.Parallel()
	const files, changedEvery = 32, 8
	log := newRangeLog(t, serve(t, "--data", t.TempDir()), false)
	dir := t.TempDir()
	// Only the overlay driver supports partial pulls. With skip_mount_home, it leaves no mount.
	config := filepath.Join(dir, "storage.conf")
	filetest.Write(t, config, fmt.Sprintf(`[storage]
driver = "overlay"
graphroot = %q
runroot = %q
[storage.options]
pull_options = {enable_partial_images = "true"}
[storage.options.overlay]
skip_mount_home = "true"
`, filepath.Join(dir, "root"), filepath.Join(dir, "run")))
	builder := containersStore(t)

	want := make([][]byte, files)
	var image string
	for version := range 2 {
		for i := range want {
			if version == 0 || i%changedEvery == 0 {
				b, err := io.ReadAll(content(byte(version*files+i), 64<<10))
				require.NoError(t, err)
				want[i] = b
			}
		}
		image = fmt.Sprint(log.addr, "/podman/chunked:", version)
		must(t, nil, "podman", append(builder, "import", writeRoot(t, want), image)...)
		must(t, nil, "podman", append(builder, "push", "--tls-verify=false", "--compression-format", "zstd:chunked", image)...)
		log.take()
		must(t, []string{"CONTAINERS_STORAGE_CONF=" + config}, "podman", "pull", "--tls-verify=false", image)
	}
	ranges := log.take()
	coversChanges := func(header string) bool { return strings.Count(header, "-") == files/changedEvery }
	require.True(t, slices.ContainsFunc(ranges, coversChanges), "no request has one range for each changed file: %q", ranges)

	layer := must(t, []string{"CONTAINERS_STORAGE_CONF=" + config}, "podman", "image", "inspect", "--format", "{{.GraphDriver.Data.UpperDir}}", image)
	for i := range want {
		got, err := os.ReadFile(filepath.Join(strings.TrimSpace(layer), fmt.Sprint("file-", i)))
		require.NoError(t, err)
		require.True(t, bytes.Equal(want[i], got), "file %d", i)
	}
}

// aria2 pulls a layer in ranges over several connections, and verifies the digest.
func TestParallelRangePull(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	digest := mustPushBlob(t, p, "ranges", content(1, 16<<20))
	log := newRangeLog(t, p, true) // Otherwise the first connection could fetch the whole layer.
	must(t, nil, "aria2c", "--no-conf", "--no-proxy=127.0.0.1", "--dir", t.TempDir(), "--max-tries=1", "--split=4", "--max-connection-per-server=4",
		"--min-split-size=1M", "--checksum=sha-256="+strings.TrimPrefix(digest, "sha256:"),
		"http://"+log.addr+"/v2/ranges/blobs/"+digest)
	require.NotEmpty(t, log.take())
}
