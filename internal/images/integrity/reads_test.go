package integrity_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A layer's back-references are read once, however many images share the layer.
func TestCheckReadsEachListOnce(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config, base := imagestest.PutBlob(t, a.Store, "r", []byte("{}")), imagestest.PutBlob(t, a.Store, "r", imagestest.Random(1000, 1))
	for i := range 100 {
		repository := fmt.Sprint("r", i%5)
		for _, b := range []v1.Descriptor{config, base} {
			_, err := a.Mount(t.Context(), repository, "r", b.Digest, "")
			require.NoError(t, err)
		}
		a.Put(repository, imagestest.Image(t, config, func(m *v1.Manifest) { m.Annotations = map[string]string{"n": fmt.Sprint(i)} }, base), fmt.Sprint("v", i))
	}
	for i, memory := range []int{1 << 20, 10_000, 10_000} {
		reads, passes := make(map[string]int), 1
		a.Groups.Count = func(op, key string) {
			if kind, _, _ := strings.Cut(key, ":"); op == "read" && kind != "review" {
				reads[key]++
			}
		}
		require.Empty(t, a.Fsck(false, func(o *integrity.Options) {
			o.Memory, o.Parallel, o.InPasses = memory, 1, i == 1
			o.Checkpoint = func(string) error { passes++; return nil }
		}))
		a.Groups.Count = nil
		total, most := 0, 0
		for _, n := range reads {
			total += n
			most = max(most, n)
		}
		require.Equal(t, memory < 1<<20, passes > 1, passes)
		require.NotZero(t, reads[db.BackrefList("r0", base.Digest)])
		require.NotZero(t, reads[db.BlobBackrefList(base.Digest)])
		require.LessOrEqual(t, total, len(reads)+2*passes, "a list is read again only where a pass ends in it")
		if passes == 1 {
			require.Equal(t, 1, most, reads)
		}
	}
}

// If there is no space for a temporary file, a check makes several passes over the records instead,
// and finds the same problems.
func TestCheckWithoutRoomForAFile(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	for i := range 50 {
		imagestest.PutImage(t, a.Store, "r", uint64(i), fmt.Sprint("v", i))
	}
	a.Pass(imagestest.Long)
	lost := imagestest.PutImage(t, a.Store, "r", 7)
	require.NoError(t, a.DB().Records().RemoveList(t.Context(), db.BackrefList("r", lost.Digest)))
	a.Pass(4)
	t.Setenv("TMPDIR", t.TempDir())
	for _, room := range []bool{true, false} {
		var found []check.Finding
		passes, gathered := 1, 0
		each := imagestest.Contents(a.Groups.Values)
		if !room {
			t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "nowhere"))
		}
		require.NoError(t, integrity.New(a.Store).Run(t.Context(), integrity.Options{
			Grace: 3 * time.Hour, Memory: 5000, Found: func(f check.Finding) { found = append(found, f) },
			Checkpoint: func(string) error { passes++; return nil },
			Each: func(ctx context.Context, f func(string, *format.Record) error) error {
				gathered++
				return each(ctx, f)
			},
		}))
		require.Len(t, found, 1)
		require.EqualValues(t, "unrecorded use", found[0].Problem)
		require.Greater(t, passes, 1)
		require.Equal(t, room, gathered == 1)
		left, err := filepath.Glob(filepath.Join(os.TempDir(), "*"))
		require.NoError(t, err)
		require.Empty(t, left)
	}
}
