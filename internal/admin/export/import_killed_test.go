package export

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// datedAndUndated returns an export and a plain layout, whose repository "app" has the tags in this
// order.
func datedAndUndated(t *testing.T, tags []string) map[string]importer.Source {
	origin := registry(t)
	plain := newLayout(t, t.TempDir())
	for _, tag := range tags {
		pusher{t, origin, "app"}.image(tag, nil, tag)
		plain.manifest(image(plain.blob("{}"), plain.blob(tag)), digest.SHA256, tag)
		time.Sleep(time.Second)
	}
	return map[string]importer.Source{
		"dated":   openSource(t, runExport(t, origin, t.TempDir(), ExportOptions{}).Path),
		"undated": openSource(t, plain.dir),
	}
}

func TestKilledImportIsFinishedByTheNextInOrder(t *testing.T) {
	longtest.Skip(t)
	tags := []string{"e", "a", "d", "b", "c"}
	synctest.Test(t, func(t *testing.T) {
		for kind, source := range datedAndUndated(t, tags) {
			opt := importer.Options{As: "app"}
			for operations, wasKilled := int64(1), true; wasKilled; operations += imagestest.Stride(5) {
				when := fmt.Sprintf("%s, killed after %d operations", kind, operations)
				groups := kvtest.NewMem(1)
				killed := open(t, groups, images.Options{})
				var used atomic.Int64
				groups.SetFaults(func(uint32, string, string) (before, after error) {
					if used.Add(1) > operations {
						return kvtest.ErrKilled, nil
					}
					return nil, nil
				}, func() time.Duration { return rand.N(time.Millisecond) })
				report, _ := importer.New(source, killed, opt).Run(t.Context())
				time.Sleep(time.Minute)
				wasKilled = used.Load() > operations
				groups.SetFaults(nil, nil)

				target := open(t, groups, images.Options{})
				survivors := 0
				for _, name := range tags {
					if tag, err := target.Tag(t.Context(), "app", name); err == nil {
						repository{Manifests: map[digest.Digest]manifest{}}.read(t, target, "app", tag.Digest)
						survivors++
					}
				}
				require.GreaterOrEqual(t, survivors, report.Total.Tags, when)

				require.Empty(t, runImport(t, source, target, opt).Problems, when)
				require.Len(t, contentsOf(t, target)["app"].Tags, len(tags), when)
				var ranks []time.Time
				for _, name := range tags {
					tag, err := target.Tag(t.Context(), "app", name)
					require.NoError(t, err)
					last, err := target.DB().LastPush(t.Context(), "app", name, tag.TagChange)
					require.NoError(t, err)
					ranks = append(ranks, tag.RankOf(tag.Digest, last))
				}
				require.IsIncreasing(t, ranks, when)
			}
		}
	})
}

// Beside a running registry, each read is a round trip, and each write waits for a sync.
func TestRoundTripsOfImport(t *testing.T) {
	var tags []string
	for n := range 16 {
		tags = append(tags, fmt.Sprint("v", n))
	}
	synctest.Test(t, func(t *testing.T) {
		source := datedAndUndated(t, tags)["dated"]
		groups := kvtest.NewMem(1)
		target := open(t, groups, images.Options{})
		layer := digest.FromString(tags[0])
		var searches atomic.Int64
		groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
			if op == "read" && strings.HasSuffix(key, db.BlobBackrefList(layer)) {
				searches.Add(1)
			}
			return nil, nil
		}, func() time.Duration { return time.Millisecond })
		runImport(t, source, target, importer.Options{})
		require.Zero(t, searches.Load(), "no other repository can have a new blob")
		stored, err := target.ReadTags(t.Context(), "app", tags)
		require.NoError(t, err)
		for _, tag := range stored { // The clock is virtual, and each request takes a millisecond.
			require.WithinDuration(t, stored[0].Set, tag.Set, 5*time.Millisecond, "dated tags are set together")
		}
	})
}
