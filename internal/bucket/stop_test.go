package bucket_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
)

// runningMember is a process that runs a Backup with real goroutines.
type runningMember struct {
	*bucket.Backup
	store *images.Store
	kill  func()
}

// testCluster is a storage that works only while two of its three members are running.
type testCluster struct {
	t       *testing.T
	disk    *imagestest.MemStore
	server  *s3test.Server
	running atomic.Int32
	members []*runningMember
}

// newTestCluster starts a cluster whose first member is the leader.
func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, disk: imagestest.NewMemStore(1), server: s3test.NewServer(t)}
	for range 3 {
		m := c.start()
		c.members = append(c.members, m)
		_, err := bucket.Sync(t.Context(), m.store, func(bucket.Status) {})
		require.NoError(t, err)
	}
	return c
}

func (c *testCluster) start() *runningMember {
	m := &runningMember{store: imagestest.NewRegistry(c.t, c.disk).Store}
	m.Backup = bucket.New(m.store, layout.New(c.server.Client(c.t)), bucket.Options{Member: true})
	ctx, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { m.Run(ctx) })
	c.running.Add(1)
	m.kill = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		if c.running.Add(-1) < 2 {
			c.disk.Stop(1)
		}
	})
	c.t.Cleanup(m.kill)
	return m
}

// finish does what a server does after its drain.
func (m *runningMember) finish(t *testing.T) error {
	defer m.kill()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := m.Finish(ctx, time.Minute)
	return errors.Join(err, ctx.Err())
}

func (c *testCluster) restoredTags() []string {
	restored := imagestest.NewRegistry(c.t, imagestest.NewMemStore(1)).Store
	_, err := restore.New(restored, layout.New(c.server.Client(c.t)), restore.Options{TempDir: c.t.TempDir()}).Run(c.t.Context())
	require.NoError(c.t, err)
	return imagestest.TagsOf(c.t, restored, "app")
}

func TestStoppingMembersWaitForTheSlowestDrain(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	for _, m := range c.members {
		require.NoError(t, m.AnnounceStop(t.Context()))
	}
	results := make(chan error)
	for _, m := range c.members[:2] {
		go func() { results <- m.finish(t) }()
	}
	time.Sleep(time.Second)
	slow := c.members[2]
	imagestest.PutImage(t, slow.store, "app", 1, "during-the-drain")
	require.NoError(t, errors.Join(slow.finish(t), <-results, <-results))
	require.Equal(t, []string{"during-the-drain"}, c.restoredTags())
}

// The signals of a cluster's members arrive at different times, and the leader's arrives first.
func TestSecondMemberBacksUpThePushesOfTheThird(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	require.NoError(t, c.members[0].finish(t))
	imagestest.PutImage(t, c.members[1].store, "app", 1, "second")
	push := sync.OnceFunc(func() { imagestest.PutImage(t, c.members[2].store, "app", 2, "third") })
	c.server.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/blobs/") {
			push()
		}
		return false
	})
	require.NoError(t, c.members[1].finish(t))
	require.Error(t, c.members[2].finish(t), "the last member has no quorum")
	require.Equal(t, []string{"second", "third"}, c.restoredTags())
}

func TestStopOutlastsAnOutageOfTheBucket(t *testing.T) {
	t.Parallel()
	c := &testCluster{t: t, disk: imagestest.NewMemStore(1), server: s3test.NewServer(t)}
	m := c.start()
	c.running.Add(2) // The storage stays available for the whole test.
	_, err := bucket.Sync(t.Context(), m.store, func(bucket.Status) {})
	require.NoError(t, err)
	var refusals atomic.Int32
	c.server.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		// Each refusal fails one round.
		refuse := r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/snapshots/") && refusals.Add(1) <= 6
		if refuse {
			w.WriteHeader(http.StatusForbidden)
		}
		return refuse
	})
	imagestest.PutImage(t, m.store, "app", 1, "during-the-outage")
	require.NoError(t, m.finish(t))
	require.Equal(t, []string{"during-the-outage"}, c.restoredTags())
}

func TestRollingRestartDoesNotWaitForQuiet(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	var pushes atomic.Uint64
	c.server.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/snapshots/") {
			imagestest.PutImage(t, c.members[0].store, "app", pushes.Add(1), "busy")
		}
		return false
	})
	defer c.server.Intercept(nil)
	for _, m := range c.members[1:] {
		imagestest.PutImage(t, m.store, "app", pushes.Add(1), "busy")
		require.NoError(t, m.AnnounceStop(t.Context()))
		require.NoError(t, m.finish(t))
		_, err := bucket.Sync(t.Context(), c.start().store, func(bucket.Status) {})
		require.NoError(t, err)
	}
}
