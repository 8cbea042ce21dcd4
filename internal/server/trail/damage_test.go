package trail

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// An open file grows, is uploaded, and is damaged at random. Every place then has each record that
// was intact at an upload, exactly once, and a search reports a gap if another record is missing.
func TestModelOfDamagedFile(t *testing.T) {
	for seed := range uint64(longtest.Seeds(20)) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			w, bucket := newWriter(t, ""), newMemory()
			k := newKeeper(w, bucket, backup{owns: true}, 30*day)
			var all, want []string
			lines := make(map[string][]byte) // by tag
			damages := 0
			for step := range 12 {
				for range 1 + random.IntN(3) {
					time.Sleep(time.Second)
					r := push(fmt.Sprint(len(all)))
					w.Record(r)
					all = slices.Insert(all, 0, r.Tags[0])
					lines[r.Tags[0]] = Line(r)
				}
				path := filepath.Join(w.dir.Path, w.streams[Changes].current())
				stored, err := os.ReadFile(path)
				require.NoError(t, err)
				if step > 0 && random.IntN(5) == 0 {
					damages++
					at := random.IntN(len(stored) - 41)
					copy(stored[at:], bytes.Repeat([]byte{byte(random.IntN(2))}, 40))
					require.NoError(t, os.WriteFile(path, stored, 0o600))
				}
				require.NoError(t, k.Finish(t.Context()))
				intact := slices.Collect(bytes.Lines(stored))
				want = slices.DeleteFunc(slices.Clone(all), func(tag string) bool {
					return !slices.Contains(want, tag) && !slices.ContainsFunc(intact, func(line []byte) bool { return bytes.Equal(line, lines[tag]) })
				})
				result := searchIn(t, everything(), w, Bucket{bucket})
				require.Equal(t, want, tagsOf(result))
				if damages < 2 || len(want) < len(all) {
					require.Equal(t, len(want) < len(all), len(result.Gaps) > 0, "%v", result.Gaps)
				}
				require.LessOrEqual(t, len(bucket.objects), 1+damages)
			}
			require.NoError(t, w.Close())
			time.Sleep(2 * day)
			require.NoError(t, k.Tidy(t.Context()))
			require.NoError(t, k.Finish(t.Context()))
			require.Equal(t, want, tagsOf(searchIn(t, everything(), w.dir, Bucket{bucket})))
			for _, to := range []Destination{Bucket{bucket}, Bucket{newMemory()}, newDir(t)} {
				_, err := Import(t.Context(), Bucket{bucket}, to)
				require.NoError(t, err)
				require.Equal(t, want, tagsOf(searchIn(t, everything(), to)))
			}
		})
	}
}

func TestClosedFileThatIsDamagedBeforeItsCompression(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, bucket := newWriter(t, ""), newMemory()
		k := newKeeper(w, bucket, backup{owns: true}, 30*day)
		w.Record(push("1"))
		path := filepath.Join(w.dir.Path, w.streams[Changes].current())
		require.NoError(t, w.Close())
		require.NoError(t, k.Finish(t.Context()))
		stored, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, bytes.Replace(stored, []byte(`"ann"`), []byte("#####"), 1), 0o600))
		q := everything()
		q.Hints = [][]string{{"ann"}}
		for range 2 {
			result := searchIn(t, q, w.dir, Bucket{bucket})
			require.Equal(t, []string{"1"}, tagsOf(result))
			require.Empty(t, result.Gaps)
			time.Sleep(2 * day)
			require.NoError(t, k.Tidy(t.Context()))
		}
	})
}
