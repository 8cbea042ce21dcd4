package compat

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMountedFileWins(t *testing.T) {
	t.Chdir(t.TempDir())
	files := ConfigFiles{Usual: []string{"v2", "v3"}, Builtin: "builtin"}
	for _, c := range []struct{ v2, v3, named, want string }{
		{"default", "default", "", "builtin"},
		{"a", "default", "", "v2"},
		{"default", "a", "", "v3"},
		{"default", "a", "v2", "v3"},
		{"a", "a", "", "v2"},
		{"a", "b", "v3", "v3"},
		{"a", "b", "other", "other"},
		{"a", "b", "", ""},
		{"", "default", "", "v2"},
	} {
		for name, content := range map[string]string{"builtin": "default", "v2": c.v2, "v3": c.v3} {
			require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
		}
		got, err := files.Choose(c.named)
		require.Equal(t, c.want, got, "%+v", c)
		require.Equal(t, c.want == "", err != nil, "%+v: %v", c, err)
	}
}
