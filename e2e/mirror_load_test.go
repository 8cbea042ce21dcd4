//go:build e2e

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// slowRegistry is an upstream with one image, which sends each blob at up to 50 MiB/s.
type slowRegistry struct {
	*httptest.Server
	manifest []byte
	layers   []v1.Descriptor

	mu       sync.Mutex
	requests map[string]int // by method and digest
	sent     int64          // blob bytes sent
}

func newSlowRegistry(t *testing.T, layers int, size int64) *slowRegistry {
	s := &slowRegistry{requests: make(map[string]int)}
	for i := range layers {
		layer := blobSource{seed: [32]byte{byte(i)}, size: size}.sum()
		s.layers = append(s.layers, layer.descriptor(v1.MediaTypeImageLayer))
	}
	s.manifest = registrytest.JSON(manifestType, registrytest.ManifestOf(registrytest.Config("{}").Descriptor, s.layers...)).Content
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Close)
	return s
}

func (s *slowRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	reference := path.Base(r.URL.Path)
	if path.Base(path.Dir(r.URL.Path)) == "manifests" && (reference == "1" || reference == digest.FromBytes(s.manifest).String()) {
		w.Header().Set("Content-Type", v1.MediaTypeImageManifest)
		_, _ = w.Write(s.manifest)
		return
	}
	i := slices.IndexFunc(s.layers, func(l v1.Descriptor) bool { return l.Digest.String() == reference })
	if i < 0 {
		http.NotFound(w, r)
		return
	}
	s.mu.Lock()
	s.requests[r.Method+" "+reference]++
	s.mu.Unlock()
	w.Header().Set("Content-Length", strconv.FormatInt(s.layers[i].Size, 10))
	if r.Method == http.MethodHead {
		return
	}
	from := content(byte(i), s.layers[i].Size)
	for {
		n, err := io.CopyN(w, from, 1<<20)
		s.mu.Lock()
		s.sent += n
		s.mu.Unlock()
		if err != nil {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// A hundred clients pull the same image concurrently. The slow upstream sends each blob once, and
// the mirror's memory stays below 400 MiB. E2E_MIRROR=1024 sets the image size in MiB, and -v shows
// the latency of small pulls during the test.
func TestMirrorManyClients(t *testing.T) {
	t.Parallel()
	const clients, layers, limit = 100, 8, 400 << 20
	size := mebibytes(t, "E2E_MIRROR", 32)
	upstream := newSlowRegistry(t, layers, size/layers)
	config := filetest.Temp(t, "config.yml", fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\nmirror: {registries: [{name: docker.io, url: '%s'}]}\n", t.TempDir(), upstream.URL))
	p := serve(t, "--config", config)
	small := mustPushBlob(t, p, "small", content(200, 10_000))
	others := startTimedPulls(t, p, "small", small)

	var g errgroup.Group
	began := time.Now()
	for i := range clients {
		g.Go(func() error {
			if _, err := p.api(t).Try(http.MethodGet, "/v2/docker.io/library/app/manifests/1", nil); err != nil {
				return err
			}
			for _, l := range upstream.layers {
				if err := pullLayer(p, l, i%10 == 0); err != nil {
					return err
				}
			}
			return nil
		})
	}
	require.NoError(t, g.Wait())
	took, waits := time.Since(began).Round(time.Millisecond), others()
	t.Logf("%d clients pulled %d MiB each in %v; peak memory: %d MiB; %d small pulls: median %v, 99 of 100 below %v",
		clients, size>>20, took, p.peakMemory()>>20, len(waits), waits[len(waits)/2], waits[len(waits)*99/100])
	upstream.Close() // waits for the handlers, which count bytes only after sending them
	for _, l := range upstream.layers {
		require.Equal(t, 1, upstream.requests["GET "+l.Digest.String()], l.Digest)
	}
	require.Equal(t, size, upstream.sent)
	require.Less(t, p.peakMemory(), int64(limit))
}

// pullLayer reads a layer of the mirrored image. Only some clients verify the digest, because
// hashing would use most of the CPU.
func pullLayer(p *process, l v1.Descriptor, compare bool) error {
	if compare {
		got, n, err := pullBlob(p, "docker.io/library/app", l.Digest.String())
		if err == nil && (got != l.Digest.String() || n != l.Size) {
			err = fmt.Errorf("%d bytes with digest %s instead of %s", n, got, l.Digest)
		}
		return err
	}
	resp, err := http.Get(p.url("/v2/docker.io/library/app/blobs/" + l.Digest.String()))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n, err := io.Copy(io.Discard, resp.Body)
	if err == nil && (n != l.Size || resp.StatusCode != http.StatusOK) {
		err = fmt.Errorf("%s with %d bytes instead of %d", resp.Status, n, l.Size)
	}
	return err
}

// timedPullsEnv names an environment variable that holds the address of a registry, a repository,
// and the digest of a blob. If the variable is set, the test binary runs timePulls instead of the
// tests.
const timedPullsEnv = "E2E_TIMED_PULLS"

// startTimedPulls pulls a blob repeatedly from a separate process, so that the test's other clients
// do not distort the timing. The returned function stops the process and returns the sorted
// durations.
func startTimedPulls(t *testing.T, p *process, repository, digest string) func() []time.Duration {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), timedPullsEnv+"="+strings.Join([]string{p.addr, repository, digest}, " "))
	var out, failed bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &failed
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	end := sync.OnceValue(func() error { return errors.Join(stdin.Close(), cmd.Wait()) })
	t.Cleanup(func() { _ = end() })
	return func() (waits []time.Duration) {
		require.NoError(t, end(), "%s", &failed)
		require.NoError(t, json.Unmarshal(out.Bytes(), &waits))
		require.NotEmpty(t, waits)
		slices.Sort(waits)
		return waits
	}
}

// timePulls pulls a blob until standard input ends, and prints how long each pull took.
func timePulls(blob string) int {
	fields := strings.Fields(blob)
	p := &process{addr: fields[0]}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	var waits []time.Duration
	for {
		began := time.Now()
		got, _, err := pullBlob(p, fields[1], fields[2])
		if err != nil || got != fields[2] {
			fmt.Fprintln(os.Stderr, "pull of", blob, "got", got, err)
			return 1
		}
		waits = append(waits, time.Since(began))
		select {
		case <-ended:
			if json.NewEncoder(os.Stdout).Encode(waits) != nil {
				return 1
			}
			return 0
		case <-time.After(10 * time.Millisecond):
		}
	}
}
