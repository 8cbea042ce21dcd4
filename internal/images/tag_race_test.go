package images_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Conditional changes of a tag race with the deletion and the undelete of the tag's image. Each
// request runs on a separate registry. After all requests have finished, the tag must be in the tag
// list if and only if the tag exists.
func TestTagIsListedAfterARace(t *testing.T) {
	longtest.SkipConcurrent(t)
	kvtest.UseOneThread(t)
	seeds := uint64(600)
	if testing.Short() {
		seeds /= 10
	}
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) { raceForTag(t, seed) })
	}
}

func raceForTag(t *testing.T, seed uint64) {
	sim := kvtest.NewSim(seed, []int{1, 1, 3}[seed%3], kvtest.Faults{Bad: -1})
	var registries []*images.Store
	for i := range 4 {
		records, err := store.New(sim.Client(i, nil), store.Options{Logger: slog.New(slog.DiscardHandler), Clock: format.NewClockOf(time.Now, i)})
		require.NoError(t, err)
		defer records.Close()
		s, err := images.New(records, db.Options{})
		require.NoError(t, err)
		registries = append(registries, s)
		if seed%2 == 1 {
			sim.Priority = append(sim.Priority, sim.Rand.IntN(100))
		}
	}
	// together runs each function on its own registry, and waits for all of them.
	together := func(users ...func(context.Context, *images.Store) error) {
		var running atomic.Int32
		for i, user := range users {
			running.Add(1)
			go func() {
				defer sim.Signal()
				defer running.Add(-1)
				if err := user(t.Context(), registries[i]); err != nil && !refused(err) {
					t.Errorf("seed %d: user %d: %v", seed, i, err)
				}
			}()
		}
		for waiting := sim.RunUntilBlocked(); waiting || running.Load() > 0; waiting = sim.RunUntilBlocked() {
			if waiting {
				sim.Step()
			} else {
				sim.Wait()
			}
		}
	}

	var old, next *db.Manifest
	together(func(_ context.Context, s *images.Store) error {
		old, next = imagestest.PutImage(t, s, "r", 1, "t"), imagestest.PutImage(t, s, "r", 2)
		return nil
	})
	time.Sleep(time.Second)
	undelete := func(ctx context.Context, s *images.Store) error {
		_, err := s.Undelete(ctx, images.Undelete{Repository: "r", Digest: old.Digest})
		return err
	}
	delay := sim.Rand.IntN(12)
	users := []func(context.Context, *images.Store) error{
		func(ctx context.Context, s *images.Store) error {
			for range delay { // a deletion takes more steps than a push
				_, _ = s.Tag(ctx, "r", "t")
			}
			_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: next.Content, Tags: []string{"t"}, IfMatch: []digest.Digest{old.Digest}})
			return err
		},
		func(ctx context.Context, s *images.Store) error {
			return imagestest.DeleteManifest(ctx, s, "r", old.Digest, "")
		},
		undelete,
		func(ctx context.Context, s *images.Store) error {
			return imagestest.DeleteTag(ctx, s, "r", "t", "", "*")
		},
	}
	compare := func(ctx context.Context, s *images.Store) error {
		tags, _, listing := s.Tags(ctx, "r", "", 10)
		_, reading := s.Tag(ctx, "r", "t")
		if listed := slices.Contains(tags, "t"); listed != (reading == nil) {
			t.Errorf("seed %d: the tag is listed: %v; reading it: %v", seed, listed, reading)
		}
		return errors.Join(listing, reading)
	}
	together(users[:2+sim.Rand.IntN(3)]...)
	together(compare)
	together(undelete)
	together(compare)
}
