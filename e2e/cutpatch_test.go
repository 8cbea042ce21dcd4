//go:build e2e

package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// stored returns the size and location that a registry reports for an upload.
func stored(t *testing.T, p *process, path string) (n int64, location string) {
	t.Helper()
	response := p.api(t).Do(http.MethodGet, path, nil)
	if response.StatusCode != 204 { // nothing was stored yet
		return 0, ""
	}
	var last int64
	_, err := fmt.Sscanf(response.Header.Get("Range"), "0-%d", &last)
	require.NoError(t, err, response.Header.Get("Range"))
	if last > 0 {
		last++
	}
	return last, response.Header.Get("Location")
}

// A slow client's long PATCH is interrupted by a kill or a clean shutdown. After the restart, most
// of the data is stored, the upload resumes after the stored bytes, and nothing leaks.
func TestCutInTheMiddleOfAPatch(t *testing.T) {
	t.Parallel()
	for _, how := range []os.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		t.Run(how.String(), func(t *testing.T) {
			t.Parallel()
			data := t.TempDir()
			env := []string{"REGISTRY_HTTP_DRAINTIMEOUT=1s"}
			p := startWith(t, env, registryLine, "serve", "--data", data, "--listen", "127.0.0.1:0")
			u, err := beginUpload(p, "cut")
			require.NoError(t, err)
			const size, rate = 60 << 20, 3 << 20 // in bytes, and in bytes per second
			whole, sent := content(7, size), int64(0)
			slow := readerFunc(func(b []byte) (int, error) {
				time.Sleep(time.Second * time.Duration(len(b)) / rate)
				n, err := whole.Read(b)
				sent += int64(n)
				return n, err
			})
			ended := make(chan error, 1)
			go func() { ended <- u.patch(slow) }()
			var before int64
			require.Eventually(t, func() bool {
				before, _ = stored(t, p, u.path())
				return before > 0
			}, startTimeout, 50*time.Millisecond, "nothing is stored while the PATCH is in progress")
			require.NoError(t, p.cmd.Process.Signal(how))
			require.Error(t, <-ended)
			err = <-p.done
			p.done <- err

			p = serve(t, "--data", data)
			after, location := stored(t, p, u.path())
			t.Logf("%d bytes sent, %d stored before %v, %d after it", sent, before, how, after)
			require.GreaterOrEqual(t, after, before)
			require.LessOrEqual(t, after, sent)
			u.location = location
			rest, sum := content(7, size), sha256.New()
			_, err = io.CopyN(sum, rest, after)
			require.NoError(t, err)
			require.NoError(t, u.patch(io.TeeReader(rest, sum)))
			digest := "sha256:" + hex.EncodeToString(sum.Sum(nil))
			require.NoError(t, u.put(digest))
			requireBlob(t, p, "cut", digest, size)
			p.stop()

			check := func(args ...string) string {
				return must(t, nil, "elliptics-registry", append([]string{"fsck", "--offline", "--data", data}, args...)...)
			}
			// A kill leaves behind the last piece of the upload, which no record refers to yet. The
			// repair removes it.
			if how == syscall.SIGKILL {
				check("--repair")
			}
			require.Contains(t, check("--digests"), "nothing found")
		})
	}
}
