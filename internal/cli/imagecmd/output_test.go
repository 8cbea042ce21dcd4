package imagecmd

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

func TestListLabelsBuildCaches(t *testing.T) {
	list := &imageadmin.ImageList{Repository: "app", Tags: []imageadmin.ListedTag{{Kind: "image"}, {Kind: "build cache"}}}
	require.Equal(t, []string{"TAG", "DIGEST", "SIZE", "SET"}, imageRows(list, false)[0])
	rows := imageRows(list, true)
	require.Equal(t, []string{"KIND", "image", "build cache"}, []string{rows[0][4], rows[1][4], rows[2][4]})
}

// User names cannot inject terminal escape sequences or line breaks.
func TestPrintable(t *testing.T) {
	for given, want := range map[string]string{
		"anna": "anna", "Jürgen Ω 漢": "Jürgen Ω 漢", "a\x1b[2J": `a\x1b[2J`, "a\nb\tc": `a\nb\tc`, "\u202eanna": `\u202eanna`, "a\xff": `a\xff`, "\u009b2J": `\u009b2J`, `"a"\`: `"a"\`,
	} {
		require.Equal(t, want, cli.Printable(given))
	}
	var out bytes.Buffer
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	require.NoError(t, writeHistory(&out, []imageadmin.HistoryEntry{{Time: at, By: "a\n2026-01-02T03:04:05Z  (deleted)\x1b[1A"}}, false, &cli.DigestTable{}))
	require.Equal(t, 2, strings.Count(out.String(), "\n"))
	require.NotContains(t, out.String(), "\x1b")
	out.Reset()
	_, err := (&cli.ReportFlags{}).Text(&out).Write([]byte("one\ntwo\x1b[1A\n"))
	require.NoError(t, err)
	require.Equal(t, "one\ntwo\\x1b[1A\n", out.String())
}
