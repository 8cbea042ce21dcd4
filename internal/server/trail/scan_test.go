package trail

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Whatever a file holds, a search in pages ends, returns results that can be encoded, and finds the
// records of the days before and after that file.
func FuzzContentOfAFile(f *testing.F) {
	const valid = `{"time":"2020-01-02T12:00:00Z","action":"push"`
	for _, damaged := range []string{
		`{"time":"2020-01-03T12:00:00+24:00","action":"push"}`,
		`{"time":"1999-01-02T12:00:00Z","action":"push"}` + "\n" + `{"time":"1998-01-02T12:00:00Z","action":"push"}`,
		`{"time":"2030-01-02T12:00:00Z","action":"push"}`,
		valid + `,"TIME":"2030-01-02T12:00:00Z"}`,
		valid + `,"time":"0001-01-01T00:00:00Z"}`,
		valid + `,"exception":{"until":"2020-01-02T12:00:00+24:00"}}`,
		`{"time":"2020-01-02T12:00:00Z","action":"gap","dropped":-1}`,
	} {
		f.Add([]byte(damaged + "\n"))
		f.Add([]byte(valid + "}\n" + damaged + "\n"))
	}
	dir := newDir(f)
	first := time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC)
	for i, tag := range []string{"before", "replaced", "after"} {
		NewCommand(dir, quiet).Record(access.Record{Time: first.AddDate(0, 0, i), Action: access.Push, Tags: []string{tag}})
	}
	files, err := dir.filesOf(dayOf(first).Add(day))
	require.NoError(f, err)
	f.Fuzz(func(t *testing.T, content []byte) {
		require.NoError(t, os.WriteFile(filepath.Join(dir.Path, files[0].Name), content, 0o600))
		q := everything()
		q.Limit = 1
		var tags []string
		for {
			result := searchIn(t, q, dir)
			_, err := json.Marshal(result)
			require.NoError(t, err)
			tags = append(tags, tagsOf(result)...)
			if result.Next.IsZero() {
				break
			}
			require.True(t, q.Before.IsZero() || result.Next.Before(q.Before), "the search must advance")
			q.Before = result.Next
		}
		require.Equal(t, []string{"after", "before"}, []string{tags[0], tags[len(tags)-1]})
	})
}
