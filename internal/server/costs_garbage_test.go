package server_test

import (
	"bufio"
	"bytes"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// garbage is what the process allocates.
type garbage struct{ objects, bytes int }

// smallPullGarbage bounds the six requests of a repeated pull, with a login, the audit trail, and
// metrics. The bound on objects leaves less than one to spare for each request. Calibrate it with
// GOMAXPROCS=1, because with more threads, the least count is often a few objects too low.
var smallPullGarbage = garbage{objects: 491, bytes: 60 << 10}

// testGarbageOfSmallPull is far stricter than everydayCosts, because its client allocates nothing.
func testGarbageOfSmallPull(t *testing.T) {
	dir, err := os.Open(t.TempDir())
	require.NoError(t, err)
	defer dir.Close()
	if !sendfile.Supports(dir.Fd()) {
		t.Skip("the bounds are for ext4 and XFS, whose cached records need no other goroutine")
	}
	s, err := server.New(t.Context(), configFile{more: loginsOf(t, "alice"), metrics: true}.load(t), log)
	require.NoError(t, err)
	r := runServer(t, s)
	c := clientAs(t, r.url, "alice")
	image := c.Push("app", smallImage("app"), "1")
	c.Push("worm", smallImage("worm"), "1")
	puller := newLeanPuller(t, s.Addr(), "app", "1", image)
	check := func(state string) {
		got := leastGarbage(t, puller.pull)
		t.Logf("%s: %+v", state, got)
		assert.LessOrEqual(t, got.objects, smallPullGarbage.objects, "a pull %s allocates more objects", state)
		assert.LessOrEqual(t, got.bytes, smallPullGarbage.bytes, "a pull %s allocates more bytes", state)
	}
	check("without a block")
	c.PostJSON(http.StatusOK, "/ui/block/add", `{"image": "worm:1", "built_on": true, "reason": "a worm"}`)
	c.Expect(http.StatusForbidden, "GET", "/v2/worm/manifests/1", nil)
	check("beside a block with fingerprints")
}

// smallImage returns an image whose three layers of 32 KiB are stored within their records.
func smallImage(name string) registrytest.Manifest {
	layer := func(suffix string) registrytest.Blob {
		return registrytest.Layer(strings.Repeat(name+suffix, 32<<10)[:32<<10])
	}
	return registrytest.ImageFor("amd64", layer("a"), layer("b"), layer("c"))
}

// leastGarbage takes the minimum of many runs, which omits background tasks and empty pools.
func leastGarbage(t *testing.T, run func() error) garbage {
	const runs = 50
	least := garbage{math.MaxInt, math.MaxInt}
	var before, after runtime.MemStats
	for range runs {
		runtime.ReadMemStats(&before)
		err := run()
		runtime.ReadMemStats(&after)
		require.NoError(t, err)
		least.objects = min(least.objects, int(after.Mallocs-before.Mallocs))
		least.bytes = min(least.bytes, int(after.TotalAlloc-before.TotalAlloc))
	}
	return least
}

// leanPuller pulls an image as Docker does, without allocating memory.
type leanPuller struct {
	conn     net.Conn
	in       *bufio.Reader
	requests [][]byte
}

func newLeanPuller(t *testing.T, addr net.Addr, repository, tag string, image registrytest.Manifest) *leanPuller {
	conn, err := net.Dial(addr.Network(), addr.String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	require.NoError(t, conn.SetDeadline(time.Now().Add(5*time.Minute)))
	p := &leanPuller{conn: conn, in: bufio.NewReader(conn)}
	add := func(method, path string) {
		const format = "%s /v2/%s/%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\n\r\n"
		p.requests = append(p.requests, fmt.Appendf(nil, format, method, repository, path, basic("alice")))
	}
	add("HEAD", "manifests/"+tag)
	add("GET", "manifests/"+image.Digest.String())
	for _, b := range image.Blobs {
		add("GET", "blobs/"+b.Digest.String())
	}
	return p
}

func (p *leanPuller) pull() error {
	for _, request := range p.requests {
		if _, err := p.conn.Write(request); err != nil {
			return err
		}
		length, err := p.readHeader()
		if err == nil && bytes.HasPrefix(request, []byte("GET")) {
			_, err = p.in.Discard(length)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readHeader returns the Content-Length of a successful response.
func (p *leanPuller) readHeader() (length int, err error) {
	line, err := p.in.ReadSlice('\n')
	if err == nil && !bytes.HasPrefix(line, []byte("HTTP/1.1 200")) {
		return 0, fmt.Errorf("unexpected response %q", string(line))
	}
	for err == nil && len(line) > len("\r\n") {
		if value, ok := bytes.CutPrefix(line, []byte("Content-Length:")); ok {
			length, _ = strconv.Atoi(string(bytes.TrimSpace(value))) // A wrong length fails the next request.
		}
		line, err = p.in.ReadSlice('\n')
	}
	return length, err
}

// Small blobs are sent from buffers that other requests reuse.
func TestConcurrentPullsAndMountsOfSmallBlobsGetTheirOwnBytes(t *testing.T) {
	c := clientAs(t, configFile{}.start(t).url, "")
	var clients sync.WaitGroup
	for i := range 4 {
		name := fmt.Sprint("app", i)
		image := c.Push(name, smallImage(name), "1")
		clients.Go(func() {
			for round := range 8 {
				mount := fmt.Sprintf("/v2/%s/copy%d/blobs/uploads/?from=%[1]s&mount=%[3]s", name, round, image.Blobs[1].Digest)
				_, err := c.TryExpect(http.StatusCreated, "POST", mount, nil)
				assert.NoError(t, err)
				assert.NoError(t, c.TryPull(name, "1", image))
			}
		})
	}
	clients.Wait()
}
