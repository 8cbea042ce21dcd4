//go:build e2e

package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The process is killed in the middle of a large layer. Acknowledged data survives, and pushing
// again works.
func TestKilledDuringPush(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	p := serve(t, "--data", data)
	const small = 20
	var acknowledged []string
	for i := range small {
		digest := mustPushBlob(t, p, "kept", content(byte(100+i), 300_000+int64(i)))
		acknowledged = append(acknowledged, digest)
	}

	// Three parts of an upload are acknowledged, and the process is killed during the fourth.
	const part, size = 48 << 20, 5 * 48 << 20
	u, err := beginUpload(p, "large")
	require.NoError(t, err)
	whole := content(1, size)
	for range 3 {
		require.NoError(t, u.patch(io.LimitReader(whole, part)))
	}
	var sent atomic.Int64
	killing := readerFunc(func(b []byte) (int, error) {
		n, err := whole.Read(b)
		if sent.Add(int64(n)) > part/2 {
			p.kill()
		}
		return n, err
	})
	require.Error(t, u.patch(io.LimitReader(killing, part)))

	p = serve(t, "--data", data)
	for i, digest := range acknowledged {
		requireBlob(t, p, "kept", digest, 300_000+int64(i))
	}
	// At least the acknowledged parts are stored, and the upload resumes after the stored bytes.
	n, location := stored(t, p, u.path())
	require.GreaterOrEqual(t, n, int64(3*part), "the acknowledged parts of the upload")
	u.location = location
	rest := content(1, size)
	_, err = io.CopyN(io.Discard, rest, n)
	require.NoError(t, err)
	require.NoError(t, u.patch(rest))
	sum := sha256.New()
	_, err = io.Copy(sum, content(1, size))
	require.NoError(t, err)
	digest := "sha256:" + hex.EncodeToString(sum.Sum(nil))
	require.NoError(t, u.put(digest))
	requireBlob(t, p, "large", digest, size)

	// Pushing the blob from scratch to another repository also works.
	again := mustPushBlob(t, p, "again", content(1, size))
	require.Equal(t, digest, again)
	requireNoDamage(t, p, "--data", data)
	p.stop()
}

// requireNoDamage reads all records and lists of a running registry, and fails if "status" then
// reports damage or a loss. flags select its storage.
func requireNoDamage(t *testing.T, p *process, flags ...string) {
	t.Helper()
	must(t, nil, "elliptics-registry", append([]string{"fsck"}, flags...)...)
	requireNoFinding(t, p)
}

// requireNoFinding fails if the status of a running registry reports damage or a loss.
func requireNoFinding(t *testing.T, p *process) {
	t.Helper()
	var status json.RawMessage
	p.api(t).GetJSON("/ui/status", &status)
	require.Contains(t, string(status), `"problems"`)
	require.NotRegexp(t, "storage-(content-lost|damaged|files-damaged|records-lost|access-suspended)", string(status), "a crash is not damage")
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// A single server is killed 20 times while clients push and delete indexes. After each restart,
// every image can be deleted at the first attempt, by a client or by a command.
func TestKillsDelayNoDeletion(t *testing.T) {
	t.Parallel()
	const kills, clients = 20, 24
	data := t.TempDir()
	p := serve(t, "--data", data)
	for round := range kills {
		c := p.api(t)
		repository := fmt.Sprint("round", round)
		var platforms, indexes [clients]registrytest.Manifest
		var requests atomic.Int64
		var load sync.WaitGroup
		for i := range clients {
			tag := fmt.Sprint("client", i)
			platforms[i] = c.Push(repository, registrytest.Image(tag), tag)
			indexes[i] = registrytest.Index(platforms[i])
		}
		for i := range clients {
			load.Go(func() {
				for {
					err := errors.Join(
						c.TryPutManifest(repository, fmt.Sprint("client", i), platforms[i].Blob),
						c.TryPutManifest(repository, fmt.Sprint("index", i), indexes[i].Blob))
					if err == nil {
						_, err = c.TryExpect(http.StatusAccepted, "DELETE", "/v2/"+repository+"/manifests/"+indexes[i].Digest.String(), nil)
					}
					if err != nil {
						return
					}
					requests.Add(1)
				}
			})
		}
		require.Eventually(t, func() bool { return requests.Load() > clients }, time.Minute, 20*time.Millisecond)
		p.kill()
		load.Wait()

		p = serve(t, "--data", data)
		c = p.api(t)
		if round%4 == 0 {
			must(t, nil, "elliptics-registry", "repository", "rm", "--data", data, repository)
		}
		for _, m := range append(indexes[:], platforms[:]...) {
			path := "/v2/" + repository + "/manifests/" + m.Digest.String()
			if c.Status("HEAD", path) == http.StatusOK {
				require.NotZero(t, round%4, "the command has left an image")
				c.Expect(http.StatusAccepted, "DELETE", path, nil)
			}
			require.Equal(t, http.StatusNotFound, c.Status("HEAD", path))
		}
	}
	requireNoDamage(t, p, "--data", data)
	p.stop()
}
