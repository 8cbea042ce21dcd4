package gc_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Each removal is answered by a client that pushes and deletes another image.
func TestImmediateRunIgnoresLaterDeletions(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	var deleted []*db.Manifest
	churn := func(gc.Decision) {
		require.Less(t, len(deleted), 50, "the run does not end")
		child := imagestest.PutImage(t, a.Store, "r", uint64(100*len(deleted)))
		index := imagestest.PutIndex(t, a.Store, "r", fmt.Sprint(len(deleted)), child)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))
		deleted = append(deleted, index)
	}
	churn(gc.Decision{})
	got := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true, Found: churn})
	require.Equal(t, 2, got.RemovedManifests)
	require.Positive(t, got.Blobs)
	for _, index := range deleted[1:] {
		_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: index.Digest})
		require.NoError(t, err)
		imagestest.RequireComplete(t, a.Store, "r", index)
	}
}

// A lease only saves work, so an unreadable lease must not stop the background collection.
func TestUnreadableLeaseIsFree(t *testing.T) {
	for _, status := range []error{wire.ErrInvalid, kv.ErrChecksum} {
		s := newFaultySite(t, 1)
		collector := gc.New(s.Store, gc.Options{})
		_, err := collector.Lease(t.Context(), "a")
		require.NoError(t, err)
		s.groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
			if key == db.CollectorLeaseKey && (op == "read" || kv.IsRejected(status)) {
				return status, nil
			}
			return nil, nil
		}, nil)
		ours, err := collector.Lease(t.Context(), "a")
		require.NoError(t, err, status)
		require.True(t, ours, status)
	}
}

// faultySite is a registry with a live image, and with a deleted image in each of two repositories.
type faultySite struct {
	*images.Store
	t       *testing.T
	groups  *kvtest.Mem
	records *store.Records
	ahead   atomic.Int64 // of the clock, in nanoseconds
	live    *db.Manifest
	garbage []digest.Digest // the large layers of the deleted images
}

func newFaultySite(t *testing.T, groups ...uint32) *faultySite {
	s := &faultySite{t: t, groups: kvtest.NewMem(groups...)}
	begun, calls := time.Now().Truncate(time.Hour), new(atomic.Int64)
	now := func() time.Time { return begun.Add(time.Duration(s.ahead.Load() + 1000*calls.Add(1))) }
	var err error
	s.records, err = store.New(s.groups, store.Options{Now: now, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.records.Close()) })
	s.Store, err = images.New(s.records, images.Options{Now: now})
	require.NoError(t, err)
	gc.New(s.Store, gc.Options{}).InitCursors(t.Context())
	s.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "old", Repositories: policy.Patterns{"**"}, Untagged: 1000 * time.Hour}}})
	for i, repository := range []string{"a", "b", "live"} {
		layer := imagestest.PutBlob(t, s.Store, repository, imagestest.Random(70_000, uint64(i)))
		content := imagestest.Image(t, imagestest.PutBlob(t, s.Store, repository, []byte(repository)), nil, layer)
		s.live = imagestest.Put(t, s.Store, repository, content, "1")
		if repository != "live" {
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, repository, s.live.Digest, ""))
			s.garbage = append(s.garbage, layer.Digest)
		}
	}
	_, err = s.records.Groups().Decide(t.Context(), db.BallotKey("live", "1"), []byte(s.live.Digest))
	require.NoError(t, err)
	return s
}

// withEachBadRecord runs a test for several records of each kind, each time with a new site in
// which one group fails all requests for that record.
func withEachBadRecord(t *testing.T, groups []uint32, bad uint32, status error, test func(s *faultySite, key string)) {
	tried := make(map[string]int)
	for i, example := range newFaultySite(t, groups...).groups.Keys(bad, "") {
		kind, _, _ := strings.Cut(example, ":")
		tried[kind]++
		if tried[kind] > 4 || testing.Short() && tried[kind] > 1 {
			continue
		}
		s := newFaultySite(t, groups...)
		keys := s.groups.Keys(bad, "") // Some keys are random.
		key := keys[min(i, len(keys)-1)]
		s.groups.SetFaults(func(group uint32, op, requested string) (before, after error) {
			if group == bad && requested == key && (op == "read" || kv.IsRejected(status)) {
				return status, nil
			}
			return nil, nil
		}, nil)
		test(s, key)
	}
}

func (s *faultySite) collect(now bool) error {
	_, err := gc.New(s.Store, gc.Options{}).Collect(s.t.Context(), gc.CollectOptions{
		RunOptions: gc.RunOptions{Now: now}, Stage: func(gc.Stage) {}, Expired: func(gc.Expired) {}, Compact: func(context.Context) error { return nil },
	})
	return err
}

// collectForAWeek fails the test if a run ends early.
func (s *faultySite) collectForAWeek(key string) {
	for range 7 {
		s.ahead.Add(int64(26 * time.Hour))
		if err := s.collect(false); !errors.Is(err, store.ErrSkipped) {
			require.NoError(s.t, err, key)
		}
	}
}

func (s *faultySite) remainingGarbage() (n int) {
	for _, d := range s.garbage {
		if rec, err := s.records.Read(s.t.Context(), db.BlobKey(d)); err != nil || rec.Exists() {
			n++
		}
	}
	return n
}

// One bad record keeps at most the image that it belongs to, and only while it is bad.
func TestCollectionContinuesAfterBadRecord(t *testing.T) {
	longtest.Skip(t)
	for name, c := range map[string]struct {
		groups []uint32
		status error
		now    bool
	}{
		"rejected":      {[]uint32{1, 2, 3}, wire.ErrInvalid, false},
		"rejected, now": {[]uint32{1, 2, 3}, wire.ErrInvalid, true},
		"damaged, now":  {[]uint32{1, 2, 3}, wire.ErrChecksum, true},
		"one group":     {[]uint32{2}, wire.ErrIO, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withEachBadRecord(t, c.groups, 2, c.status, func(s *faultySite, key string) {
				if !c.now {
					s.collectForAWeek(key)
				} else if err := s.collect(true); !errors.Is(err, store.ErrSkipped) {
					require.NoError(t, err, key)
				}
				onlyCopyOfReviews := len(c.groups) == 1 && strings.HasPrefix(key, "review:")
				if !onlyCopyOfReviews {
					require.LessOrEqual(t, s.remainingGarbage(), 1, key)
				}
				s.groups.SetFaults(nil, nil)
				if !c.now && !onlyCopyOfReviews {
					s.collectForAWeek(key)
					require.Zero(t, s.remainingGarbage(), key)
				}
				imagestest.RequireComplete(t, s.Store, "live", s.live)
			})
		})
	}
}

// scrub returns the findings of comparing all replicas.
func (s *faultySite) scrub(key string) (all []check.Finding) {
	c := check.NewChecker(s.records, check.Options{Repair: true, Consent: check.DiscardUnreadable})
	require.NoError(s.t, c.LoadTrash(s.t.Context()), key)
	list, err := c.Slice(s.t.Context(), 0, 1)
	require.NoError(s.t, err)
	for _, copies := range list {
		findings, err := c.Sync(s.t.Context(), copies)
		rejections, err := c.ExplainRejection(s.t.Context(), copies, err)
		require.NoError(s.t, err, key)
		all = append(append(all, findings...), rejections...)
	}
	return all
}

// A rejection may pass, so scrub discards nothing, even if it may accept losses.
func TestScrubReportsRejectedRecord(t *testing.T) {
	longtest.Skip(t)
	for _, groups := range [][]uint32{{2}, {1, 2, 3}} {
		withEachBadRecord(t, groups, 2, wire.ErrInvalid, func(s *faultySite, key string) {
			findings := s.scrub(key)
			if key != db.BallotKey("live", "1") { // Ballots are never compared.
				require.NotEmpty(t, findings, key)
			}
			for _, f := range findings {
				require.Contains(t, f.String(), "restart the server", key)
			}
			s.groups.SetFaults(nil, nil)
			require.Empty(t, s.scrub(key), key)
			imagestest.RequireComplete(t, s.Store, "live", s.live)
		})
	}
}

// requireCopied requires that group 3 has everything that group 1 has. Votes are never copied.
func (s *faultySite) requireCopied(key string) {
	synctest.Wait() // The finding about the rejected record is written in the background.
	require.Subset(s.t, append(s.groups.Keys(3, ""), db.BallotKey("live", "1")), s.groups.Keys(1, ""), key)
}

func TestBackfillUsesOtherReplicaOfRejectedRecord(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(timescale.Epoch))
		withEachBadRecord(t, []uint32{1, 2, 3}, 2, wire.ErrInvalid, func(s *faultySite, key string) {
			s.groups.ReplaceDisk(3)
			backfilled, err := check.NewChecker(s.records, check.Options{Repair: true, Incomplete: true}).Backfill(t.Context())
			require.NoError(t, err, key)
			require.Equal(t, []uint32{3}, backfilled)
			s.requireCopied(key)
		})

		// If the rejected replica is the only one, everything else is copied, but the group stays
		// out of the quorum.
		withEachBadRecord(t, []uint32{1, 2, 3}, 2, wire.ErrInvalid, func(s *faultySite, key string) {
			require.NoError(t, s.groups.Remove(t.Context(), 1, key))
			s.groups.ReplaceDisk(3)
			_, err := check.NewChecker(s.records, check.Options{Repair: true, Incomplete: true}).Backfill(t.Context())
			require.ErrorContains(t, err, "restart the server", key)
			s.requireCopied(key)
		})
	})
}
