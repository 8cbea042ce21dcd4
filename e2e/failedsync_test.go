//go:build e2e

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// After a failed sync, the page cache holds data that is not on the disk. If the node serves that
// data after a restart, it must still have the data after the page cache is evicted.
func TestFailedSync(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	disk := mountFaulty(t, dir)
	data := filepath.Join(disk.mount, "data")
	file := filetest.Write(t, filepath.Join(dir, "value"), strings.Repeat("value ", 20_000))
	elliptics := func(args ...string) (string, error) {
		return command(t, nil, "elliptics-registry", append([]string{"elliptics", "--data", data}, args...)...)
	}
	node := runNode(t, "--data", data)
	_, err := elliptics("write", "stored", file)
	require.NoError(t, err)
	disk.fail(diskFault{Ops: "sync", Match: segments, Errno: syscall.EIO})
	_, err = elliptics("write", "refused", file)
	require.Error(t, err)
	node.kill()
	disk.heal()

	node = runNode(t, "--data", data)
	shown := make(map[string]string)
	for _, key := range []string{"stored", "refused"} {
		if value, err := elliptics("read", key); err == nil {
			shown[key] = value
		}
	}
	require.Contains(t, shown, "stored")
	node.kill()
	disk.unmount()

	disk = mountFaulty(t, dir)
	node = runNode(t, "--data", data)
	for key, want := range shown {
		got, err := elliptics("read", key)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	node.stop()
	disk.unmount()
}

// During a slow startup that rebuilds the index, the registry answers health checks and reports
// progress to the service manager.
func TestLongStart(t *testing.T) {
	t.Parallel()
	// A disk has one fault at a time, so the two faults below need one disk on top of another.
	lower := mountFaulty(t, t.TempDir())
	disk := mountFaulty(t, lower.mount)
	data := filepath.Join(disk.mount, "data")
	p := serve(t, "--data", data)
	awaitHTTP(t, p.url("/readyz"), http.StatusOK) // On these disks, even this start can be long.
	digest := ""
	for i := range 40 {
		digest = mustPushBlob(t, p, "hello", content(byte(i), 100_000))
	}
	p.stop()
	require.NoError(t, os.RemoveAll(filepath.Join(data, "group-1", "index")))
	// Slow reads make the rebuild report its progress. Its last step then hangs until the test has
	// seen the responses.
	disk.fail(diskFault{Ops: "read", Match: segments, Delay: 100 * time.Millisecond})
	lower.fail(diskFault{Ops: "rename", Match: `/index$`, Delay: 5 * time.Minute})
	finishRebuild := sync.OnceFunc(lower.heal)
	defer finishRebuild() // a process that waits for the disk cannot be killed

	m := newManager(t)
	address := "127.0.0.1:" + freePort(t)
	cmd := m.start(nil, "serve", "--data", data, "--listen", address)
	require.Regexp(t, `^EXTEND_TIMEOUT_USEC=\d+\nSTATUS=.*group 1 has read \d+% of its data$`, m.notice())
	client := registrytest.New(t, "http://"+address)
	for path, want := range map[string]int{"/livez": 200, "/startupz": 200, "/readyz": 503, "/v2/": 503} {
		body := client.Expect(want, http.MethodGet, path, nil).Text()
		if want == 503 {
			require.Contains(t, body, "group 1 has read")
		}
	}
	disk.heal()
	finishRebuild()
	for text := m.notice(); !strings.HasPrefix(text, "READY=1"); text = m.notice() {
		require.Contains(t, text, "EXTEND_TIMEOUT_USEC=")
	}
	client.Expect(http.StatusOK, http.MethodGet, "/readyz", nil)
	body := client.Expect(http.StatusOK, http.MethodGet, "/v2/hello/blobs/"+digest, nil).Content
	require.Len(t, body, 100_000)
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
	disk.unmount()
	lower.unmount()
}
