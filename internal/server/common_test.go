package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Members count as having the same settings if their users and rules are equal,
// regardless of the file names.
func TestCommonSettings(t *testing.T) {
	write := func(users, more string) *config.Settings {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "users"), []byte(users), 0o600))
		file := filepath.Join(dir, "config.yml")
		require.NoError(t, os.WriteFile(file, []byte("version: 0.1\nstorage: {elliptics: {embedded: "+dir+"}}\nauth: {htpasswd: {realm: r, path: "+dir+"/users}}\n"+more), 0o600))
		s, err := config.Load(file)
		require.NoError(t, err)
		return s
	}
	const anna = "anna:$2y$05$abcdefghijklmnopqrstuuhbu1zYJTM1UcqlbI1qEIHYGIzTaTAFe\n"
	one := commonSettings(write(anna, ""))
	require.NotEmpty(t, one["users"])
	require.Equal(t, one, commonSettings(write(anna, "log: {level: debug}\n")))
	other := commonSettings(write(anna+"# bob\n", "catalog: {maxentries: 5}\n"))
	require.NotEqual(t, one["users"], other["users"])
	other["users"] = one["users"]
	require.Equal(t, one, other)
	require.NotEqual(t, one["policy"], commonSettings(write(anna, "policy: {quotas: [{name: all, repositories: ['**'], bytes: 1GiB}]}\n"))["policy"])
}
