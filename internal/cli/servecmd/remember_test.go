package servecmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestDefaultMarker(t *testing.T) {
	state := t.TempDir()
	t.Setenv("XDG_STATE_HOME", state)
	guardWith := func(change func(*config.Settings)) emptyStoreGuard {
		s := &config.Settings{Config: new(config.Config), File: "registry.yml", Policy: &policy.Rules{Access: new(policy.Access)}}
		s.Storage.Embedded = "data"
		change(s)
		return newEmptyStoreGuard(s, "")
	}
	markersWith := func(change func(*config.Settings)) [2]markerFile {
		g := guardWith(change)
		return [2]markerFile{g.ofData, g.ofConfig}
	}
	markers := markersWith(func(*config.Settings) {})
	for _, marker := range markers {
		require.Equal(t, filepath.Join(state, "elliptics-registry"), filepath.Dir(string(marker)))
	}
	moved := markersWith(func(s *config.Settings) { s.Storage.Embedded = "other" })
	require.NotEqual(t, markers[0], moved[0])
	require.Equal(t, markers[1], moved[1])
	renamed := markersWith(func(s *config.Settings) { s.File = "other.yml" })
	require.Equal(t, markers[0], renamed[0])
	require.NotEqual(t, markers[1], renamed[1])

	for name, change := range map[string]func(*config.Settings){
		"a cache that accepts pushes": func(s *config.Settings) { s.Config.Mirror.Registries = []config.MirroredRegistry{{Name: "docker.io"}} },
		"a cache with accounts": func(s *config.Settings) {
			s.Config.Mirror.Only = true
			s.Config.Auth.Accounts = new(config.Accounts)
		},
		"a proxy with teams": func(s *config.Settings) {
			s.Config.Proxy.RemoteURL = "https://hub.example"
			s.Policy.Access.TeamPrefix = "teams"
		},
	} {
		require.Equal(t, markers, markersWith(change), name)
		require.False(t, guardWith(change).waitsToMark(), name)
	}
	for name, change := range map[string]func(*config.Settings){
		"Elliptics groups": func(s *config.Settings) { s.Storage.Embedded = "" },
		"a proxy":          func(s *config.Settings) { s.Config.Proxy.RemoteURL = "https://hub.example" },
		"a cache without a file": func(s *config.Settings) {
			s.File = ""
			s.Config.Mirror.Registries = []config.MirroredRegistry{{Name: "docker.io"}}
		},
	} {
		require.True(t, guardWith(change).waitsToMark(), name)
	}
	for name, change := range map[string]func(*config.Settings){
		"no configuration":         func(s *config.Settings) { s.File = "" },
		"no logins":                func(s *config.Settings) { s.Policy.Access = nil },
		"a bucket":                 func(s *config.Settings) { s.Config.Bucket.URL = "s3://images/production" },
		"a cluster":                func(s *config.Settings) { s.Storage.Cluster = []string{"reg1"} },
		"in place of Distribution": func(s *config.Settings) { s.DistributionRoot = config.DistributionRoot },
		"state inside the data":    func(s *config.Settings) { s.Storage.Embedded = state },
	} {
		require.Zero(t, markersWith(change), name)
	}
	t.Setenv("XDG_STATE_HOME", os.DevNull)
	require.Zero(t, markersWith(func(*config.Settings) {}), "no writable state directory")
}

func TestIncompleteMarkerRefusesAnEmptyDirectory(t *testing.T) {
	data := t.TempDir()
	for _, text := range []string{"", data[:len(data)/2], "\x00\x00\x00"} {
		err := markerFile(filetest.Temp(t, "known", text)).Check(data)
		require.ErrorContains(t, err, "held a store before", "%q", text)
		require.ErrorContains(t, markerFile(filetest.Temp(t, "known", text)).CheckMove(data), "holds no store", "%q", text)
	}
	for _, marker := range []string{filetest.Temp(t, "known", "/other\n"), filepath.Join(data, "missing"), os.DevNull} {
		require.NoError(t, markerFile(marker).Check(data), marker)
	}
}

func TestRememberRefusesANewPathUnlessItIsFilled(t *testing.T) {
	remember := markerFile(filetest.Temp(t, "known", "/other\n"))
	check := func(c *config.Config, cluster ...string) error {
		s := &config.Settings{Config: c, Policy: new(policy.Rules), Storage: config.Parameters{Embedded: t.TempDir(), Cluster: cluster}}
		return newEmptyStoreGuard(s, remember).check(s)
	}
	require.ErrorContains(t, check(new(config.Config)), "last used /other")
	require.NoError(t, check(new(config.Config), "reg1"))
	require.NoError(t, check(&config.Config{Bucket: config.Bucket{URL: "s3://images/production", Restore: true}}))
}
