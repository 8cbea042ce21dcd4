package follow_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// clock is the real time plus an offset.
type clock struct{ offset atomic.Int64 }

func (c *clock) now() time.Time          { return time.Now().Add(time.Duration(c.offset.Load())) }
func (c *clock) advance(d time.Duration) { c.offset.Add(int64(d)) }

func (c *clock) open(t testing.TB, groups kv.Store) *images.Store {
	t.Helper()
	return imagestest.Open(t, groups, store.Options{ChunkSize: 128 << 10, Now: c.now}, images.Options{Now: c.now})
}

// middleware can answer a request instead of the registry, or change the registry's answer.
type middleware func(w http.ResponseWriter, r *http.Request, registry http.Handler)

// site is a registry on a loopback address.
type site struct {
	*images.Store
	t        *testing.T
	clock    *clock
	disk     *imagestest.MemStore
	url      string
	dial     func(ctx context.Context, network, address string) (net.Conn, error) // nil in real time
	plain    bool                                                                 // the registry lacks the extension endpoints, as other products do
	handler  atomic.Pointer[api.Handler]
	before   atomic.Pointer[middleware]
	requests atomic.Int64
}

func newSite(t *testing.T, c *clock, plain bool) *site {
	s := newOfflineSite(t, c, plain)
	var h http.Handler = s
	if plain {
		h = remotetest.WithTokens(s)
	}
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

// newOfflineSite returns a site that has no address.
func newOfflineSite(t *testing.T, c *clock, plain bool) *site {
	s := &site{t: t, clock: c, plain: plain}
	s.mount(imagestest.NewMemStore(1))
	return s
}

func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.requests.Add(1)
	if m := s.before.Load(); m != nil && *m != nil {
		(*m)(w, r, s.handler.Load())
	} else {
		s.handler.Load().ServeHTTP(w, r)
	}
}

func (s *site) intercept(m middleware) { s.before.Store(&m) }

// mount restarts the registry with the given disk as its storage.
func (s *site) mount(disk *imagestest.MemStore) {
	s.disk = disk
	s.restart(disk, api.Options{})
}

func (s *site) restart(groups kv.Store, opt api.Options) {
	if s.Store = s.clock.open(s.t, groups); !s.plain {
		opt.Followable = s.Store
	}
	s.handler.Store(api.New(s.Store, opt))
}

func (s *site) backup() *imagestest.MemStore {
	s.disk.Mu.Lock()
	defer s.disk.Mu.Unlock()
	backup := imagestest.NewMemStore(1)
	backup.Records[1] = maps.Clone(s.disk.Records[1])
	return backup
}

var lastSeed atomic.Uint64

// push pushes a new image.
func (s *site) push(repository string, tags ...string) *images.Manifest {
	s.t.Helper()
	return imagestest.PutImage(s.t, s.Store, repository, lastSeed.Add(1), tags...)
}

func (s *site) setTag(repository, tag string, m *images.Manifest) {
	s.t.Helper()
	imagestest.Put(s.t, s.Store, repository, m.Content, tag)
}

// pushMany pushes a new image for each of the tags v0 to v(n-1).
func (s *site) pushMany(repository string, n int) {
	s.t.Helper()
	for i := range n {
		s.push(repository, fmt.Sprint("v", i))
	}
}

func (s *site) tags() map[string]digest.Digest { return tagsOf(s.t, s.Store) }

// tagsOf returns all tags of a registry as REPOSITORY:TAG.
func tagsOf(t testing.TB, s *images.Store) map[string]digest.Digest {
	t.Helper()
	repositories, _, err := s.Repositories(t.Context(), "", 1000)
	require.NoError(t, err)
	all := make(map[string]digest.Digest)
	for _, name := range repositories {
		inventory, err := s.Inventory(t.Context(), name)
		if !errors.Is(err, images.ErrNameUnknown) {
			require.NoError(t, err)
		}
		for _, tag := range inventory.Tags {
			all[name+":"+tag.Name] = tag.Digest
		}
	}
	return all
}

func (s *site) has(repository string, d digest.Digest) bool {
	_, err := s.Manifest(s.t.Context(), repository, d)
	return err == nil
}

// follow returns a follower of the source, which it names "hq". The follower also replicates
// deletions.
func (s *site) follow(source *site, change ...func(*follow.Options)) *follow.Follower {
	return newFollower(s.t, s.Store, source, change...)
}

func newFollower(t testing.TB, s *images.Store, source *site, change ...func(*follow.Options)) *follow.Follower {
	t.Helper()
	opt := follow.Options{Name: "hq", Client: remote.ClientOptions{URL: source.url, Dial: source.dial}, Interval: time.Minute, Deletions: true, MaxChanged: 25}
	for _, f := range change {
		f(&opt)
	}
	f, err := follow.New(s, opt)
	require.NoError(t, err)
	t.Cleanup(f.Close)
	return f
}

// eachSource runs a test twice: with a source that has the extension endpoints, and with a source
// that has only the standard API.
func eachSource(t *testing.T, test func(t *testing.T, source, local *site)) {
	t.Parallel()
	for name, plain := range map[string]bool{"ours": false, "plain": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := new(clock)
			test(t, newSite(t, c, plain), newSite(t, c, false))
		})
	}
}

func twoSites(t *testing.T) (source, local *site) {
	t.Parallel()
	c := new(clock)
	return newSite(t, c, false), newSite(t, c, false)
}

// pass runs a pass, and requires that it has no errors and holds back no changes.
func pass(t testing.TB, f *follow.Follower) follow.Status {
	t.Helper()
	s := f.Pass(t.Context())
	require.Empty(t, s.Error)
	require.Zero(t, s.Problems+s.Held, "%v", s.Details)
	return s
}

// told returns everything that a status tells the operator.
func told(s follow.Status) string { return fmt.Sprint(s.Advice(), s.Details) }

// interceptedDisk lets a test observe, delay, or fail the writes of one process.
type interceptedDisk struct {
	*imagestest.MemStore
	write func(key string, apply func() error) error
}

func (d interceptedDisk) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	w.Data = [][]byte{slices.Concat(w.Data...)} // the caller reuses its buffers
	return d.write(key, func() error { return d.MemStore.Write(context.WithoutCancel(ctx), group, key, w) })
}

// tagOf returns the REPOSITORY:TAG that a storage key belongs to. It returns false for other keys.
func tagOf(key string) (string, bool) { return strings.CutPrefix(key, "tag:") }
