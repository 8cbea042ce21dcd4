package images_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// The fingerprint of a repository changes if and only if the repository changes. This is true both
// for short lists, which are read in a batch, and for long lists, which are read separately.
func TestSummaryFingerprints(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, images.Options{})
		var many []string
		for i := range 200 {
			many = append(many, fmt.Sprintf("%0100d", i))
		}
		imagestest.PutImage(t, s, "long", 1, many...)
		imagestest.PutImage(t, s, "short", 2, "v1")
		imagestest.PutImage(t, s, "untagged", 3)
		names := []string{"long", "short", "untagged"}
		fingerprints := func() (list []string) {
			summary, err := s.Summarize(t.Context(), names, "")
			require.NoError(t, err)
			for _, r := range summary.Repositories {
				list = append(list, r.Fingerprint)
			}
			return list
		}
		for i, name := range slices.Concat(names, names) {
			before := fingerprints()
			if i < len(names) {
				imagestest.PutImage(t, s, name, 4, "new")
			} else {
				require.NoError(t, imagestest.DeleteTag(t.Context(), s, name, "new", ""))
			}
			for j, after := range fingerprints() {
				require.Equal(t, names[j] == name, after != before[j], "%s after a change of %s", names[j], name)
			}
		}
	})
}

// Followers compare the fingerprints of servers that may run different versions.
func TestFingerprintIsStable(t *testing.T) {
	list := func(entries ...format.ListEntry) *store.List {
		l := store.NewList("list")
		for _, e := range entries {
			l.Add(e.Append(nil))
		}
		return l
	}
	manifests := list(format.Add("a", 1<<60), format.Add("b", 1<<60+1))
	tags := list(format.Add("v1", 1<<60+2), format.Drop("v2", 1<<60+3))
	require.Equal(t, "feced361c960b8e86f5e0f7bd6b9423d", images.Fingerprint(manifests, tags))
}

func TestInventoryReadsOnlyChanges(t *testing.T) {
	groups := imagestest.NewMemStore(1)
	var reads atomic.Int64
	groups.Count = func(_, key string) {
		if strings.HasPrefix(key, db.TagKey("r", "")) || strings.HasPrefix(key, db.ManifestKey("r", "")) {
			reads.Add(1)
		}
	}
	a := imagestest.NewRegistry(t, groups)
	cost := func() int {
		reads.Store(0)
		_, err := a.Inventory(t.Context(), "r")
		require.NoError(t, err)
		return int(reads.Load())
	}
	for i := range uint64(5) {
		imagestest.PutImage(t, a.Store, "r", i, fmt.Sprint("v", i))
		require.Equal(t, 2, cost())
	}
	require.Zero(t, cost())
	a.Advance(imagestest.Day)
	require.Equal(t, 10, cost())
}

// An inventory leaves nothing outdated in the cache, at whichever storage operation of another
// server's change it is read.
func TestInventoryDuringChanges(t *testing.T) {
	ctx := t.Context()
	for at, ended := int64(1), false; !ended; at++ {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		storage := imagestest.NewInterrupted(a.Groups)
		s := a.Another(storage)
		first := imagestest.PutImage(t, s, "r", 1, "v1", "latest")
		second := imagestest.PutImage(t, s, "r", 2)
		var sbom *images.Manifest
		must := func(_ any, err error) { require.NoError(t, err) }
		ended = true
		for i, change := range []func(){
			func() { imagestest.Put(t, s, "r", second.Content, "latest", "v2") },
			func() { sbom = imagestest.Attach(t, s, "r", first, "sbom") },
			func() { require.NoError(t, imagestest.DeleteTag(ctx, s, "r", "v1", "")) },
			func() { must(s.Undelete(ctx, images.Undelete{Repository: "r", Tag: "v1"})) },
			func() {
				must(s.PutManifest(ctx, "r", images.PutManifest{Content: second.Content, Tags: []string{"v1"}, IfMatch: []digest.Digest{first.Digest}}))
			},
			func() { require.NoError(t, imagestest.DeleteManifest(ctx, s, "r", sbom.Digest, "")) },
			func() { require.NoError(t, imagestest.DeleteManifest(ctx, s, "r", second.Digest, "")) },
		} {
			storage.Interrupt(at, func() {
				ended = false
				must(a.Inventory(ctx, "r"))
			})
			change()
			storage.Interrupt(math.MaxInt64, nil)
			want, err := a.UncachedInventory(ctx, "r")
			require.NoError(t, err)
			got, err := a.Inventory(ctx, "r")
			require.NoError(t, err)
			require.Equal(t, want, got, "change %d, operation %d", i, at)
		}
	}
}
