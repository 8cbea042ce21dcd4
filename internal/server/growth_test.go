package server_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups/ioservtest"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// image is what a client has pushed.
type image struct {
	tag string
	registrytest.Manifest
}

// load is a set of clients that push and pull until they are stopped.
type load struct {
	*testing.T
	url  string
	tags atomic.Int64

	mu     sync.Mutex
	pushed []image // the acknowledged pushes
	pulls  int
	wrong  []string
}

func (l *load) note(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wrong = append(l.wrong, fmt.Sprintf(format, args...))
}

// do sends a request and requires the status want. If retry is set, it retries after a 503, as
// clients do.
func (l *load) do(retry bool, want int, method, url string, body []byte, header ...string) (registrytest.Response, bool) {
	for attempt := 0; ; attempt++ {
		resp, err := registrytest.New(l, l.url).TryExpect(want, method, url, bytes.NewReader(body), header...)
		isUnavailable := resp.Response != nil && resp.StatusCode == http.StatusServiceUnavailable
		switch {
		case err == nil:
			return resp, true
		case isUnavailable && retry && attempt < 50:
			time.Sleep(20 * time.Millisecond)
		default:
			l.note("%v", err)
			return resp, false
		}
	}
}

func (l *load) pushBlob(b registrytest.Blob) bool {
	resp, ok := l.do(true, http.StatusAccepted, "POST", "/v2/hello/blobs/uploads/", nil)
	if ok {
		_, ok = l.do(true, http.StatusCreated, "PUT", resp.Header.Get("Location")+"&digest="+b.Digest.String(), b.Content)
	}
	return ok
}

const manifestType = "application/vnd.oci.image.manifest.v1+json"

func (l *load) push(tag string) {
	config := registrytest.Config(`{"tag": "` + tag + `"}`)
	layer := registrytest.Layer(random(70_000 + rand.IntN(70_000)))
	if !l.pushBlob(config) || !l.pushBlob(layer) {
		return
	}
	i := image{tag, registrytest.NewManifest(config, layer)}
	if _, ok := l.do(true, http.StatusCreated, "PUT", "/v2/hello/manifests/"+tag, i.Content, "Content-Type", manifestType); ok {
		l.mu.Lock()
		l.pushed = append(l.pushed, i)
		l.mu.Unlock()
	}
}

func (l *load) pull(i image) {
	if err := registrytest.New(l, l.url).TryPull("hello", i.tag, i.Manifest); err != nil {
		l.note("pull of %s: %v", i.tag, err)
	}
	l.mu.Lock()
	l.pulls++
	l.mu.Unlock()
}

// pause is the delay after each push and pull, which leaves CPU time for the code under test.
const pause = 40 * time.Millisecond

// run starts the clients, and returns a function that stops them.
func (l *load) run() (stop func()) {
	ctx, cancel := context.WithCancel(l.Context())
	var all sync.WaitGroup
	for range 2 {
		all.Go(func() {
			for ctx.Err() == nil {
				l.push(fmt.Sprint("v", l.tags.Add(1)))
				time.Sleep(pause)
			}
		})
		all.Go(func() {
			for ctx.Err() == nil {
				l.mu.Lock()
				n := len(l.pushed)
				var i image
				if n > 0 {
					i = l.pushed[rand.IntN(n)]
				}
				l.mu.Unlock()
				if n > 0 {
					l.pull(i)
				}
				time.Sleep(pause)
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

// whole checks that every acknowledged image can be pulled.
func (l *load) whole(when string) {
	l.Helper()
	l.mu.Lock()
	pushed := l.pushed
	l.mu.Unlock()
	for _, i := range pushed {
		l.pull(i)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	require.Empty(l, l.wrong, when)
	l.Logf("%s: %d images, %d pulls", when, len(l.pushed), l.pulls)
}

// stored returns the number of bytes on a node.
func stored(t *testing.T, client *elliptics.Client, remote string) (bytes uint64) {
	t.Helper()
	for _, r := range client.Remotes() {
		for _, b := range r.Backends {
			ref := elliptics.BackendRef{Group: b.Group, Remote: r.Address, Backend: b.Backend}
			if r.Address != remote {
				continue
			}
			for e, err := range client.NewSession(b.Group).IterateBackend(t.Context(), ref, elliptics.Iteration{}) {
				require.NoError(t, err)
				bytes += e.Size
			}
		}
	}
	return bytes
}

// While clients push and pull, each group grows from one node to two or three, and then one node
// leaves each group. No pull fails, no data is lost, and the original nodes drop the keys that they
// no longer own.
func TestGrowth(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1, 1)
	grow(t, c, []uint32{1}, c.Remotes())
}

func TestGrowthOfThreeGroups(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	if testing.Short() {
		t.Skip("it takes minutes with the race detector, and TestGrowth runs the same code")
	}
	c := ellipticstest.Start(t, 1, 2, 3, 1, 2, 3)
	grow(t, c, []uint32{1, 2, 3}, c.Remotes())
}

// TestGrowthOnServers repeats TestGrowth on real servers, which notify the registry when nodes
// join.
func TestGrowthOnServers(t *testing.T) {
	for name, groups := range map[string][]uint32{"one group": {1}, "three groups": {1, 2, 3}} {
		t.Run(name, func(t *testing.T) {
			c := ioservtest.Start(t, slices.Concat(groups, groups)...)
			grow(t, c, groups, c.Remotes()[:len(groups)])
		})
	}
}

// nodes is a cluster whose groups have the same number of nodes. The nodes are ordered so that the
// first node of every group precedes all other nodes.
type nodes interface {
	Len() int
	Remote(i int) string
	Remotes() []string
	Stop(i int)
	Restart(i int)
}

func grow(t *testing.T, c nodes, groups []uint32, known []string) {
	first, each := len(groups), c.Len()/len(groups)
	for i := first; i < c.Len(); i++ {
		c.Stop(i)
	}
	lines := fmt.Sprintf("nodes: [%s]\ngroups: [%s]\nwaittimeout: 30s\nchecktimeout: 100ms\n",
		strings.Join(known, ", "), strings.ReplaceAll(strings.Trim(fmt.Sprint(groups), "[]"), " ", ", "))
	l := &load{T: t, url: configFile{elliptics: lines}.start(t).url}
	p, err := config.ParseParameters(map[string]any{"nodes": known, "groups": strings.Trim(fmt.Sprint(groups), "[]"), "waittimeout": "30s", "checktimeout": "100ms"})
	require.NoError(t, err)
	s, closeStorage := servertest.OpenStorage(t, p)
	defer closeStorage()
	merge := func(opt fsck.Options) *fsck.MergeReport {
		t.Helper()
		r, err := fsck.Merge(t.Context(), s, opt)
		require.NoError(t, err)
		require.Zero(t, r.Problems["record that cannot be moved"])
		return r
	}
	connected := func(n int) {
		t.Helper()
		for _, g := range groups {
			requireSoon(t, func() bool { return len(s.Client.Backends(g)) == n }, "the nodes are not connected")
		}
	}
	merge(fsck.Options{})
	stop := l.run()
	defer func() { stop() }()
	images := func(n int) {
		t.Helper()
		require.Eventually(t, func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return len(l.pushed) >= n || len(l.wrong) > 0
		}, 5*time.Minute, 10*time.Millisecond, "nothing is pushed")
		l.mu.Lock()
		defer l.mu.Unlock()
		require.Empty(t, l.wrong)
	}
	images(10)
	for i := first; i < c.Len(); i++ {
		c.Restart(i)
	}
	connected(each)
	images(20)
	_, err = fsck.Fsck(t.Context(), s, fsck.Options{})
	require.ErrorContains(t, err, "cannot repair anything now")
	require.Positive(t, merge(fsck.Options{}).Moved)
	images(25)
	stop()
	l.whole("all nodes")
	merge(fsck.Options{}) // move keys that were written with the old routes
	var old, all uint64
	for i, remote := range c.Remotes() {
		n := stored(t, s.Client, remote)
		if all += n; i < first {
			old += n
		}
	}
	copies := uint64(0)
	for _, i := range l.pushed {
		copies += uint64(len(groups) * len(i.Blobs[1].Content))
	}
	require.Less(t, all, copies*5/4, "moved records are still on the old nodes")
	t.Logf("the old nodes have %d of %d bytes", old, all)

	stop = l.run()
	var leaving []string
	for i := range first {
		leaving = append(leaving, c.Remote(i))
	}
	merge(fsck.Options{Leaving: leaving})
	for i, remote := range leaving {
		require.Less(t, stored(t, s.Client, remote), uint64(64<<10), "notes of routes are all that is left")
		c.Stop(i)
	}
	images(40)
	stop()
	l.whole("without the first nodes")
	r, err := fsck.Scrub(t.Context(), s, fsck.Options{})
	require.NoError(t, err)
	require.Zero(t, r.Left, "%v", r.Findings)
	r, err = fsck.Fsck(t.Context(), s, fsck.Options{DryRun: true, Digests: true})
	require.NoError(t, err)
	require.Empty(t, r.Findings)
}
