package images_test

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A receiver that only sees the reported changes knows every tag and manifest, whichever operation
// has changed them.
func TestChangesReproduceTheRepository(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const repository = "app"
	actors := make(map[string]bool)
	for seed := range uint64(12) {
		ctx, random := t.Context(), rand.New(rand.NewPCG(seed, 0))
		r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		r.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "newest", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 2}}})
		var mu sync.Mutex
		tags, manifests := make(map[string]digest.Digest), make(map[digest.Digest]bool)
		r.Watch(func(_ context.Context, c images.Change) {
			mu.Lock()
			defer mu.Unlock()
			actors[c.By] = true
			if c.Digest != "" {
				manifests[c.Digest] = !c.Deleted
			}
			for _, tag := range c.Tags {
				if tags[tag] = c.Digest; c.Deleted {
					delete(tags, tag)
				}
			}
		})

		pushed := []*db.Manifest{imagestest.PutImage(t, r.Store, repository, 0, "0")}
		for step := range uint64(60) {
			tag, m := strconv.Itoa(random.IntN(4)), pushed[random.IntN(len(pushed))]
			_, missing := r.Manifest(ctx, repository, m.Digest)
			// Errors are ignored, because a refused operation must be reported correctly too.
			switch operation := random.IntN(14); {
			case operation <= 1:
				pushed = append(pushed, imagestest.PutImage(t, r.Store, repository, random.Uint64N(6), tag, strconv.Itoa(random.IntN(4))))
			case operation == 2 && missing == nil:
				pushed = append(pushed, imagestest.PutIndex(t, r.Store, repository, tag, m))
			case operation == 3 && missing == nil:
				pushed = append(pushed, r.Attach(repository, m.Digest, 100+step), imagestest.Sign(t, r.Store, repository, m, ".sig", 200+step))
			case operation == 4:
				_ = imagestest.DeleteTag(ctx, r, repository, tag, "")
			case operation == 5:
				_, _ = imagestest.AsAdmin(r, "").RemoveImage(ctx, images.RemoveImage{Repository: repository, Tag: tag})
			case operation == 6:
				_ = imagestest.DeleteManifest(ctx, r, repository, m.Digest, "")
			case operation == 7:
				_, _ = r.Undelete(ctx, images.Undelete{Repository: repository, Tag: tag})
			case operation == 8:
				_, _ = r.Undelete(ctx, images.Undelete{Repository: repository, Digest: m.Digest})
			case operation == 9 && step%3 == 0:
				_, _ = imagestest.AsAdmin(r, "").RemoveRepository(ctx, images.RemoveRepository{Repository: repository})
			case operation == 9:
				_, _ = r.Undelete(ctx, images.Undelete{Repository: repository})
			case operation == 10:
				_, _ = gc.New(r.Store, gc.Options{}).Purge(ctx, gc.Purge{Repository: repository, Digest: m.Digest})
			case operation == 11:
				require.NoError(t, gc.New(r.Store, gc.Options{}).ApplyRetention(ctx, false, func(gc.Expired) {}))
			default:
				r.Pass(2)
			}
			r.Advance(time.Minute)

			stored := make(map[string]digest.Digest)
			_, list, err := r.DB().Lists(ctx, repository)
			require.NoError(t, err)
			for entry := range list.All() {
				if current, err := r.Tag(ctx, repository, entry.Name); err == nil {
					stored[entry.Name] = current.Digest
				}
			}
			require.Equal(t, stored, tags, "seed %d, step %d", seed, step)
			for _, m := range pushed {
				_, err := r.Manifest(ctx, repository, m.Digest)
				require.Equal(t, err == nil, manifests[m.Digest], "seed %d, step %d: %v", seed, step, err)
			}
		}
	}
	require.Subset(t, slices.Collect(maps.Keys(actors)), []string{db.ByUndelete, "(review)", (&gc.Expired{Rule: "newest"}).User()})
}

// The tags of a manifest are deleted in batches, and each batch is reported.
func TestDeletionReportsAllTags(t *testing.T) {
	t.Parallel()
	r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	var want, got []string
	for i := range 300 {
		want = append(want, strconv.Itoa(i))
	}
	m := imagestest.PutImage(t, r.Store, "app", 1, want...)
	r.Watch(func(_ context.Context, c images.Change) { got = append(got, c.Tags...) })
	require.NoError(t, imagestest.DeleteManifest(t.Context(), r, "app", m.Digest, ""))
	require.ElementsMatch(t, want, got)
}
