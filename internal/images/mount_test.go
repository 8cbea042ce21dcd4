package images_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// orderedStore gives a store with one group the ordered batches of a cluster. It sends the writes
// of a batch one by one, so other requests and faults can come between them.
type orderedStore struct{ kv.Store }

func (orderedStore) Properties() kv.Properties { return kv.Properties{OrderedBatches: true} }

func (s orderedStore) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	var failed error
	for i := range parts {
		if failed != nil {
			parts[i].Err = failed
			continue
		}
		kv.SendEach(ctx, s.Store, group, parts[i:i+1])
		if p := parts[i]; p.Write != nil && !kv.IsConflict(p.Err) {
			failed = p.Err
		}
	}
}

// With ordered batches, requests take other steps, and write directly after their announcements.
// The histories must pass the same checks as in TestModel, TestModelRules, and TestModelUndeletes.
func TestModelWithOrderedBatches(t *testing.T) {
	longtest.Skip(t)
	ordered := func(m *model, seed uint64) {
		m.sim.Groups = m.sim.Groups[:1] // a cluster is one group
		m.sim.Faults.Bad = -1
		m.plant = func(s kv.Store) kv.Store { return orderedStore{s} }
		if seed%3 == 0 {
			m.rule(seed)
			m.judge = m.judgeRules
		}
		if seed%4 == 0 {
			m.operate(seed)
		}
	}
	modelSeeds.Check(t, simulation(ordered, nil))
}

// Wherever a mount and a purge of its source interrupt each other, the mount either gets the blob
// or fails. In both cases, garbage collection later finds everything that the mount has written.
func TestMountRacesWithPurge(t *testing.T) {
	longtest.SkipConcurrent(t)
	content := imagestest.Random(100_000, 1)
	for _, interrupted := range []string{"mount", "purge"} {
		t.Run(interrupted, func(t *testing.T) {
			outcomes := map[bool]bool{}
			for operations := int64(1); ; operations++ {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
				d := imagestest.PutBlob(t, a.Store, "source", content).Digest
				storage := imagestest.NewInterrupted(a.Groups)
				outer := imagestest.NewStore(t, orderedStore{storage}, *a.DB().Options())
				inner := imagestest.NewStore(t, orderedStore{a.Groups}, *a.DB().Options())
				var mountErr error
				first := func(s *images.Store) { _, mountErr = s.Mount(t.Context(), "target", "source", d, "") }
				second := func(s *images.Store) {
					_, err := gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "source", Digest: d})
					if !errors.Is(err, gc.ErrPushInProgress) {
						require.NoError(t, err)
					}
				}
				if interrupted == "purge" {
					first, second = second, first
				}
				raced := false
				storage.Interrupt(operations, func() {
					raced = true
					second(inner)
				})
				first(outer)
				if !raced {
					break
				}
				outcomes[mountErr == nil] = true
				if mountErr != nil {
					require.ErrorIs(t, mountErr, images.ErrBlobUnknown)
					_, err := a.Blob(t.Context(), "target", d)
					require.ErrorIs(t, err, images.ErrBlobUnknown, "operation %d", operations)
					require.Empty(t, a.Fsck(false), "operation %d", operations)
					imagestest.PutBlob(t, inner, "target", content) // the client falls back to an upload
				}
				require.Equal(t, content, imagestest.ReadBlob(t, a.Store, "target", d), "operation %d", operations)
				a.Pass(2 * imagestest.Long)
				require.Zero(t, a.Keys("chunk:"), "operation %d", operations)
			}
			require.Len(t, outcomes, 2, "some mounts succeed and some fail")
		})
	}
}

// A mount that exceeds a quota does not link the blob, even if batches are ordered.
func TestOrderedMountObeysQuota(t *testing.T) {
	s := imagestest.NewStore(t, orderedStore{imagestest.NewMemStore(1)}, db.Options{})
	d := imagestest.PutBlob(t, s, "source", imagestest.Random(2000, 1)).Digest
	s.SetRules(imagestest.Quota(policy.Quota{Name: "small", Repositories: policy.Patterns{"target"}, Bytes: 1000}))
	_, err := s.Mount(t.Context(), "target", "source", d, "")
	require.ErrorIs(t, err, db.ErrDenied)
	_, err = s.Blob(t.Context(), "target", d)
	require.ErrorIs(t, err, images.ErrBlobUnknown)
}
