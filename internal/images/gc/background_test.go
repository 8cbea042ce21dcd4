package gc_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A registry runs garbage collection and retention in the background, unless it is in read-only
// mode. In that mode, the operator expects nothing to be removed.
func TestBackgroundCollection(t *testing.T) {
	longtest.SkipConcurrent(t)
	for readOnly, days := range map[bool]time.Duration{true: 2, false: 5} { // a blob is removed on the fourth day
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			now := func() time.Time { return images.ClockFloor.Add(time.Since(start) + imagestest.Day) } // synctest's clock starts in 2000
			rules := &policy.Rules{Retention: []policy.Retention{{Name: "newest", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 1}}}
			s := imagestest.Open(t, imagestest.NewMemStore(1), store.Options{ChunkSize: 128 << 10, Now: now}, db.Options{Now: now, Rules: rules, ReadOnly: readOnly})
			imagestest.PutImage(t, s, "r", 1, "v1")
			time.Sleep(time.Minute)
			imagestest.PutImage(t, s, "r", 2, "v2")
			collector := gc.New(s, gc.Options{})
			stop := collector.Start()
			time.Sleep(days * imagestest.Day)
			stop()
			if readOnly {
				require.Equal(t, []string{"v1", "v2"}, imagestest.TagsOf(t, s, "r"))
				require.Zero(t, collector.Stats().Runs)
			} else {
				require.Equal(t, []string{"v2"}, imagestest.TagsOf(t, s, "r"))
				require.Equal(t, 2, collector.Stats().Total.Blobs)
			}
		})
	}
}

// A read-only registry writes nothing, not even pull times.
func TestReadOnlyWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		now := func() time.Time { return images.ClockFloor.Add(time.Since(start) + imagestest.Day) } // synctest's clock starts in 2000
		groups := imagestest.NewMemStore(1, 2, 3)
		var watched atomic.Bool
		var changes atomic.Int64
		groups.Count = func(op, _ string) {
			if watched.Load() && op != "read" {
				changes.Add(1)
			}
		}
		open := func(opt db.Options) *images.Store {
			opt.Now = now
			return imagestest.Open(t, groups, store.Options{ChunkSize: 128 << 10, Now: now}, opt)
		}
		for _, origin := range []string{"", "registry.example.org"} {
			m := imagestest.PutImage(t, open(db.Options{}), "r", 1, "v1")
			time.Sleep(time.Hour) // let the push's background work finish
			watched.Store(true)
			s := open(db.Options{ReadOnly: true, Origin: origin, Renewal: time.Minute})
			stop := gc.New(s, gc.Options{}).Start()
			for range 2 { // a pull time is stored only if the previous one is a day old
				_ = s.CheckOrigin(t.Context()) // fails because the store holds pushed images
				require.Equal(t, []string{"v1"}, imagestest.TagsOf(t, s, "r"))
				_, err := s.Manifest(t.Context(), "r", m.Digest)
				require.NoError(t, err)
				s.Pulled("r", m.Digest)
				time.Sleep(imagestest.Day)
			}
			stop()
			require.Zero(t, changes.Load())
			watched.Store(false)
		}
	})
}

// Garbage is collected even if the registry never runs as long as the pause after a gap.
func TestShortSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		now := func() time.Time { return images.ClockFloor.Add(time.Since(start) + imagestest.Day) } // synctest's clock starts in 2000
		groups := imagestest.NewMemStore(1)
		session := func(f func(s *images.Store)) {
			s := imagestest.Open(t, groups, store.Options{ChunkSize: 128 << 10, Now: now}, db.Options{Now: now})
			stop := gc.New(s, gc.Options{}).Start()
			time.Sleep(time.Second)
			f(s)
			time.Sleep(25 * time.Minute)
			stop()
			require.NoError(t, s.Records().Close())
			time.Sleep(imagestest.Day)
		}
		unused := imagestest.Random(1000, 9)
		session(func(s *images.Store) { imagestest.PutBlob(t, s, "r", unused) })
		for range 15 {
			session(func(*images.Store) {})
		}
		session(func(s *images.Store) {
			_, err := s.Blob(t.Context(), "r", digest.FromBytes(unused))
			require.ErrorIs(t, err, images.ErrBlobUnknown)
		})
	})
}

// Garbage collection and retention report an outage of the storage, and soon its end.
func TestBackgroundFailuresAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		now := func() time.Time { return images.ClockFloor.Add(time.Since(start) + imagestest.Day) } // synctest's clock starts in 2000
		groups := imagestest.NewMemStore(1)
		s := imagestest.Open(t, groups, store.Options{ChunkSize: 128 << 10, Now: now}, db.Options{Now: now})
		states := func() map[string]string {
			states := make(map[string]string)
			for _, status := range s.Records().Tasks().Statuses() {
				if status.Error != "" {
					states[status.Name] = "failing"
				} else if status.Successes > 0 {
					states[status.Name] = "ok"
				}
			}
			return states
		}
		defer gc.New(s, gc.Options{}).Start()()

		groups.Stop(1)
		time.Sleep(time.Hour)
		require.Equal(t, "failing", states()["garbage-collection"])
		require.NotContains(t, states(), "retention", "it needs the lease")

		groups.Start(1)
		time.Sleep(time.Minute)
		require.Subset(t, states(), map[string]string{"garbage-collection": "ok", "retention": "ok"})
	})
}

func TestFullDiskAndCommandsDoNotWaitAfterAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		now := func() time.Time { return images.ClockFloor.Add(time.Since(start) + imagestest.Day) } // synctest's clock starts in 2000
		s := imagestest.Open(t, imagestest.NewMemStore(1), store.Options{Now: now}, db.Options{Now: now, Rules: retentionRule(policy.Retention{Newest: 1})})
		imagestest.CollectedUntil(t, s.DB().Records(), now())
		imagestest.PutImage(t, s, "r", 1, "v1")
		imagestest.PutImage(t, s, "r", 2, "v2")
		time.Sleep(imagestest.Day)

		var refused atomic.Pointer[time.Time]
		refused.Store(new(time.Time))
		collector := gc.New(s, gc.Options{Refused: func() time.Time { return *refused.Load() }})
		defer collector.Start()()
		time.Sleep(30 * time.Minute)
		require.Zero(t, collector.Stats().Runs)

		refused.Store(new(time.Now()))
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, collector.Stats().Runs)
		require.Equal(t, []string{"v1", "v2"}, imagestest.TagsOf(t, s, "r"))
		require.NoError(t, collector.ApplyRetention(t.Context(), false, func(gc.Expired) {}))
		require.Equal(t, []string{"v2"}, imagestest.TagsOf(t, s, "r"))
	})
}
