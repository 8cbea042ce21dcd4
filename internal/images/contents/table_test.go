package contents

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A read-only source may have no ID yet, so that Owner.Via contains an empty ID.
func TestScanIncludesCopiesFromASourceWithoutID(t *testing.T) {
	ctx := t.Context()
	s := imagestest.NewStore(t, kvtest.NewMem(1), images.Options{})
	imagestest.PutImage(t, s, "app", 1, "v1")
	_, err := s.Recheck(ctx, "app")
	require.NoError(t, err)
	require.NoError(t, s.SetOwner(ctx, "app", images.Owner{Source: "main", Repository: "app", Via: []string{""}}))

	c := New(s, Options{Need: needNothing})
	require.NoError(t, c.Scan(ctx))
	manifests, tags := c.Count()
	require.Equal(t, 1, manifests)
	require.Equal(t, 1, tags)
}

func needNothing(context.Context, digest.Digest, int64) error { return nil }

// countingKV is an embedded node that counts the round trips of reads, and the keys in them.
type countingKV struct {
	*local.KV
	trips, keys atomic.Int64
}

func (c *countingKV) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	c.trips.Add(1)
	c.keys.Add(1)
	return c.KV.Read(ctx, group, key, offset, size)
}

func (c *countingKV) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	c.trips.Add(1)
	c.keys.Add(int64(len(parts)))
	c.KV.Batch(ctx, group, parts)
}

func openNode(t testing.TB) (*images.Store, *countingKV) {
	n, err := node.OpenDir(t.TempDir(), []uint32{1}, node.Config{Sync: node.SyncNone, MinFree: 1})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	counter := &countingKV{KV: local.New(n, 1, local.Options{Namespace: "TEST"})}
	return imagestest.NewStore(t, counter, images.Options{}), counter
}

func scanned(t testing.TB, s *images.Store, partSize int) *Table {
	c := New(s, Options{Need: needNothing, PartSize: partSize})
	require.NoError(t, c.Scan(t.Context()))
	return c
}

func allLines(t testing.TB, c *Table) string {
	var all strings.Builder
	for _, p := range c.Parts() {
		lines, err := c.Lines(t.Context(), p)
		require.NoError(t, err)
		all.Write(lines)
	}
	return all.String()
}

func TestUpdatedTableEqualsAFreshOne(t *testing.T) {
	longtest.Skip(t)
	ctx := t.Context()
	s, _ := openNode(t)
	r := rand.New(rand.NewPCG(1, 1))
	c := scanned(t, s, 3)
	deletable := make(map[string][]digest.Digest)
	for step := range uint64(100) {
		repository := fmt.Sprint("app", r.IntN(3))
		own := deletable[repository]
		switch action := r.IntN(7); {
		case action < 2 || len(own) == 0:
			deletable[repository] = append(own, imagestest.PutImage(t, s, repository, step, fmt.Sprint("v", step)).Digest)
		case action == 2:
			imagestest.PutIndex(t, s, repository, "latest", imagestest.PutImage(t, s, repository, step))
		case action == 3:
			require.NoError(t, imagestest.DeleteManifest(ctx, s, repository, own[0], "ann"))
			deletable[repository] = own[1:]
		case action == 4:
			c.Reread()
		default:
			require.NoError(t, s.MarkPulled(ctx, repository, own[r.IntN(len(own)):]...))
		}
		if step%5 < 2 { // Some scans find several changes.
			continue
		}
		c.RefreshHourly()
		require.NoError(t, c.Scan(ctx))
		fresh := scanned(t, s, 3)
		require.Equal(t, fingerprints(fresh.Parts()), fingerprints(c.Parts()), "step %d", step)
		require.Equal(t, fmt.Sprint(fresh.Count()), fmt.Sprint(c.Count()))
	}
	require.Equal(t, allLines(t, scanned(t, s, 3)), allLines(t, c))
}

func TestPullChangesOnePart(t *testing.T) {
	ctx := t.Context()
	s, _ := openNode(t)
	const pulls = 300
	for _, repository := range []string{"busy", "quiet"} {
		imagestest.PutImage(t, s, repository, 1)
		for i := range pulls {
			require.NoError(t, s.MarkPulled(ctx, repository, digest.FromString(fmt.Sprint(i))))
		}
	}
	c := scanned(t, s, 3)
	before := fingerprints(c.Parts())
	quiet := c.lists[kinds.Pulls]["quiet"].runs[0]
	require.Greater(t, len(before), 5)

	require.NoError(t, s.MarkPulled(ctx, "busy", digest.FromString("new")))
	c.RefreshHourly()
	require.NoError(t, c.Scan(ctx))
	require.Len(t, slices.DeleteFunc(fingerprints(c.Parts()), func(f string) bool { return slices.Contains(before, f) }), 1)
	require.Same(t, quiet, c.lists[kinds.Pulls]["quiet"].runs[0])
	require.Equal(t, 2*pulls+1, strings.Count(allLines(t, c), "pulled:"))
}

func TestScanReadsInBatches(t *testing.T) {
	longtest.Skip(t)
	s, counter := openNode(t)
	const n = batchSize + 10
	for i := range uint64(n) {
		imagestest.PutImage(t, s, "app", i, fmt.Sprint("v", i))
	}
	counter.trips.Store(0)
	c := scanned(t, s, 0)
	require.Equal(t, 2*n, strings.Count(allLines(t, c), "\n"))
	require.Less(t, counter.trips.Load(), int64(60))
	for _, it := range c.repositories["app"].items() {
		require.Same(t, noDetails, it.details, "an ordinary item keeps no line")
	}

	imagestest.PutImage(t, s, "app", n, "new")
	counter.keys.Store(0)
	require.NoError(t, c.Scan(t.Context()))
	require.Less(t, counter.keys.Load(), int64(40))
}

func TestPushesDoNotDelayASnapshot(t *testing.T) {
	s := imagestest.NewStore(t, kvtest.NewMem(1), images.Options{})
	first := imagestest.PutImage(t, s, "app", 0, "latest")
	var seed uint64
	c := New(s, Options{Sequential: true, Need: func(context.Context, digest.Digest, int64) error {
		seed++
		imagestest.PutImage(t, s, "app", seed, "latest")
		return nil
	}})
	require.NoError(t, c.Scan(t.Context()))
	require.Contains(t, allLines(t, c), fmt.Sprintf(`"states":[{"d":%q`, first.Digest))
}

func TestMismatchRereadsOnlyThatManifest(t *testing.T) {
	disk := imagestest.NewMemStore(1)
	s := imagestest.NewStore(t, disk, images.Options{})
	damaged := imagestest.PutImage(t, s, "app", 1)
	intact := db.PackDigest(imagestest.PutImage(t, s, "app", 2).Digest)
	c := scanned(t, s, 0)
	before := find(c.repositories["app"].manifests, intact)
	disk.FlipLastBit(format.RecordKey(db.ManifestKey("app", damaged.Digest)))
	_, err := c.Lines(t.Context(), c.Parts()[0])
	require.ErrorIs(t, err, ErrChanged)

	require.NoError(t, c.Scan(t.Context()))
	require.Len(t, c.Problems(), 1)
	require.Equal(t, 1, strings.Count(allLines(t, c), "\n"))
	require.Same(t, before, find(c.repositories["app"].manifests, intact))
}
