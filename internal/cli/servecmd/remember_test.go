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
	markerWith := func(change func(*config.Settings)) markerFile {
		s := &config.Settings{Config: new(config.Config), File: "registry.yml", Policy: &policy.Rules{Access: new(policy.Access)}}
		s.Storage.Embedded = "data"
		change(s)
		return defaultMarker(s)
	}
	marker := markerWith(func(*config.Settings) {})
	require.Equal(t, filepath.Join(state, "elliptics-registry"), filepath.Dir(string(marker)))
	require.NotEqual(t, marker, markerWith(func(s *config.Settings) { s.Storage.Embedded = "other" }))

	for name, change := range map[string]func(*config.Settings){
		"no configuration":         func(s *config.Settings) { s.File = "" },
		"no logins":                func(s *config.Settings) { s.Policy.Access = nil },
		"Elliptics groups":         func(s *config.Settings) { s.Storage.Embedded = "" },
		"a bucket":                 func(s *config.Settings) { s.Config.Bucket.URL = "s3://images/production" },
		"a cluster":                func(s *config.Settings) { s.Storage.Cluster = []string{"reg1"} },
		"in place of Distribution": func(s *config.Settings) { s.DistributionRoot = config.DistributionRoot },
		"state inside the data":    func(s *config.Settings) { s.Storage.Embedded = state },
	} {
		require.Empty(t, markerWith(change), name)
	}
	t.Setenv("XDG_STATE_HOME", os.DevNull)
	require.Empty(t, markerWith(func(*config.Settings) {}), "no writable state directory")
}

func TestIncompleteMarkerRefusesAnEmptyDirectory(t *testing.T) {
	data := t.TempDir()
	for _, text := range []string{"", data[:len(data)/2], "\x00\x00\x00"} {
		_, err := markerFile(filetest.Temp(t, "known", text)).Check(data)
		require.ErrorContains(t, err, "held a store before", "%q", text)
	}
	for marker, want := range map[string]string{filetest.Temp(t, "known", "/other\n"): "/other", filepath.Join(data, "missing"): "", os.DevNull: ""} {
		previous, err := markerFile(marker).Check(data)
		require.NoError(t, err, marker)
		require.Equal(t, want, previous, marker)
	}
}
