package usage_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// After a migration, every blob of a registry has a pending review. The reports must still read an
// amount of data that is proportional to the registry's size, even if all repositories share a
// layer.
func TestReportsAreLinear(t *testing.T) {
	longtest.Skip(t)
	const layers = 10
	measure := func(repositories int) map[string]*readCounter {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		for r := range repositories {
			name := fmt.Sprint("team/app", r)
			var own []v1.Descriptor
			for layer := range layers {
				own = append(own, imagestest.PutBlob(t, a.Store, name, fmt.Append(nil, name, layer)))
			}
			a.Put(name, imagestest.Image(t, imagestest.PutBlob(t, a.Store, name, []byte("{}")), nil, own...), "1")
		}
		costs := make(map[string]*readCounter)
		for name, report := range map[string]func(*images.Store) error{
			"du": func(s *images.Store) error {
				_, _, _, err := usage.New(s).SpaceAndGarbage(t.Context(), true)
				return err
			},
			"the Space page": func(s *images.Store) error {
				_, err := usage.New(s).Shares(t.Context())
				return err
			},
			"garbage-collect --now --dry-run": func(s *images.Store) error {
				_, err := gc.New(s, gc.Options{}).Collect(t.Context(), gc.CollectOptions{
					RunOptions: gc.RunOptions{DryRun: true, Now: true}, Stage: func(gc.Stage) {},
				})
				return err
			},
		} {
			counter := &readCounter{Store: a.Groups, bytes: make(map[string]int)}
			require.NoError(t, report(imagestest.NewStore(t, counter, db.Options{Grace: a.DB().Options().Grace})))
			costs[name] = counter
		}
		return costs
	}
	const repositories, factor = 50, 4
	small, large := measure(repositories), measure(factor*repositories)
	for name := range small {
		t.Logf("%s: %d requests, and %d at %d times the size", name, small[name].requests, large[name].requests, factor)
		require.Less(t, large[name].requests, small[name].requests*factor*11/10, name)
		for kind, bytes := range large[name].bytes { // quadratic growth would be twice this limit
			require.LessOrEqual(t, bytes, small[name].bytes[kind]*factor*2, "%s reads keys that begin with %q", name, kind)
		}
	}
	for _, name := range []string{"du", "the Space page"} {
		require.Less(t, large[name].requests, factor*repositories*layers, "%s needs no request for each blob", name)
	}
}

// An interrupted migration leaves many blobs without a manifest. A report must look at each of
// them, but shares its round trips to the storage among many blobs and repositories.
func TestReportsReadInBatches(t *testing.T) {
	longtest.Skip(t)
	const repositories, blobs = 200, 2000
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	measure := func(s *images.Store) (usage.Space, gc.Garbage) {
		_, total, garbage, err := usage.New(s).SpaceAndGarbage(t.Context(), true)
		require.NoError(t, err)
		return total, garbage
	}
	cost := func() *readCounter {
		counter := &readCounter{Store: a.Groups, bytes: make(map[string]int)}
		options := a.DB().Options()
		measure(imagestest.NewStore(t, counter, db.Options{Grace: options.Grace, Now: options.Now}))
		return counter
	}
	imagestest.PutImage(t, a.Store, "first", 1, "1")
	base := cost()
	for r := range repositories {
		imagestest.PutImage(t, a.Store, fmt.Sprint("app", r), 1, "1")
	}
	for b := range blobs {
		imagestest.PutBlob(t, a.Store, fmt.Sprint("unfinished", b%7), fmt.Appendf(nil, "%10d", b))
	}
	for _, garbageBlobs := range []int{0, blobs} { // a blob awaits its manifest for an hour
		total, garbage := measure(a.Store)
		require.EqualValues(t, 10*blobs, total.Unused)
		require.Equal(t, gc.Garbage{Blobs: garbageBlobs, Bytes: 10 * int64(garbageBlobs)}, garbage)
		c := cost()
		t.Logf("%d keys in %d round trips", c.requests-base.requests, c.roundTrips-base.roundTrips)
		require.Less(t, c.roundTrips-base.roundTrips, (repositories+blobs)/10)
		require.Less(t, c.requests-base.requests, 6*(repositories+blobs))
		a.Advance(90 * time.Minute)
	}
}

// An estimate reads about the same number of blobs in a store of any size, and says that it is one.
func TestManyUnreferencedBlobsAreEstimated(t *testing.T) {
	longtest.Skip(t)
	const sample, size = 300, 10
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	imagestest.PutImage(t, a.Store, "app", 1, "1")
	want, _, err := usage.New(a.Store).Space(t.Context(), "", false)
	require.NoError(t, err)
	pushed := 0
	for _, blobs := range []int{2*sample - 1, 4 * sample, 12 * sample} {
		for ; pushed < blobs; pushed++ {
			imagestest.PutBlob(t, a.Store, "unfinished", fmt.Appendf(nil, "%*d", size, pushed))
		}
		a.Advance(90 * time.Minute)
		counter, options := &readCounter{Store: a.Groups, bytes: make(map[string]int)}, a.DB().Options()
		s := imagestest.NewStore(t, counter, db.Options{Grace: options.Grace, Now: options.Now})
		list, total, garbage, err := usage.New(s).WithSampleSize(sample).SpaceAndGarbage(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, want, list)
		require.Equal(t, blobs >= 2*sample, total.Estimated)
		tolerance := 0
		if total.Estimated {
			tolerance = blobs / 5
			require.Less(t, counter.requests, 10*sample)
		}
		require.InDelta(t, blobs, garbage.Blobs, float64(tolerance))
		require.EqualValues(t, size*garbage.Blobs, garbage.Bytes)
		require.Equal(t, garbage.Bytes, total.Unused)
		require.Equal(t, want[0].Bytes+total.Unused, total.Bytes)
	}
}

// readCounter counts the reads of a store.
type readCounter struct {
	kv.Store
	mu         sync.Mutex
	requests   int
	roundTrips int            // a batch counts once
	bytes      map[string]int // by the beginning of the key, which identifies its kind
}

func (c *readCounter) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := c.Store.Read(ctx, group, key, offset, size)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	c.roundTrips++
	c.bytes[key[:min(len(key), len("users:@"))]] += len(v.Data)
	return v, err
}

func (c *readCounter) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	kv.SendEach(ctx, c, group, parts)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.roundTrips -= len(parts) - 1
}
