package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Any configuration file is either accepted or rejected with meaningful error lines, and a
// converted old file is always accepted.
func FuzzConfiguration(f *testing.F) {
	old, err := filepath.Glob("testdata/old/*.yml")
	require.NoError(f, err)
	for _, name := range old {
		text, err := os.ReadFile(name)
		require.NoError(f, err)
		f.Add(text, "prod")
	}
	f.Add([]byte("version: 0.1\nstorage: {elliptics: {nodes: [a:1:2], groups: '1 2', chunksize: 1MiB}, maintenance: {uploadpurging: {age: 1h}}}\n"), "")
	f.Add([]byte("version: 0.1\nstorage: {elliptics: {embedded: /x}}\nauth: {token: {realm: a}}\nhealth: {http: [{uri: x}]}\n"), "")
	f.Add([]byte("dev: {storage: elliptics, elliptics_nodes: {a: 1}, include: [dev, *x]}\n"), "dev")
	f.Add([]byte("dev: {storage: elliptics}\n"), "two\n\nlines")
	f.Add([]byte("a: &a [*a]\n<<: {b: 1}\n"), "")
	f.Fuzz(func(t *testing.T, text []byte, flavor string) {
		if strings.ContainsRune(flavor, 0) {
			return // not a valid environment variable value
		}
		t.Setenv("SETTINGS_FLAVOR", flavor)
		isOld, _ := IsOld(text)
		if isOld {
			c, err := ConvertOld(text)
			if err != nil {
				requireLines(t, err)
				return
			}
			again, err := IsOld(c.Text)
			require.NoError(t, err)
			require.False(t, again, "%s", c.Text)
			text = c.Text
		}
		_, err := parse("config.yml", text, nil, nil)
		if err != nil {
			requireLines(t, err)
			require.False(t, isOld, "the converted file is refused: %v\n%s", err, text)
		}
	})
}

func requireLines(t *testing.T, err error) {
	for line := range strings.Lines(err.Error()) {
		require.NotEmpty(t, strings.TrimSpace(line), "in %q", err.Error())
	}
}
