package servecmd

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestPodIsAContainer(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
	require.True(t, inContainer())
}

func TestMirrorInAContainer(t *testing.T) {
	former := local.InstalledConfig
	t.Cleanup(func() { local.InstalledConfig = former })
	image := filetest.Read(t, "../../../deploy/container/config.yml")
	other := filetest.Temp(t, "other.yml", "version: 0.1\nstorage: {elliptics: {embedded: other}}")
	for name, c := range map[string]struct {
		installed string // the content of the installed configuration
		args      []string
		addr      string // "" if the start is refused
		data      string
		marker    markerFile
	}{
		"image":             {installed: image, addr: ":5000", data: local.InstalledData, marker: imageMarker},
		"from Windows":      {installed: strings.ReplaceAll(image, "\n", "\r\n"), addr: ":5000", data: local.InstalledData, marker: imageMarker},
		"own marker":        {installed: image, args: []string{"--remember", "m"}, addr: ":5000", data: local.InstalledData, marker: "m"},
		"own data":          {installed: image, args: []string{"--data", "d"}, addr: config.DefaultListen, data: "d"},
		"own configuration": {installed: image + "# edited", args: []string{"--config", other}, addr: config.DefaultListen, data: "other"},
		"edited":            {installed: image + "# edited"},
		"edited, own data":  {installed: image + "# edited", args: []string{"--data", "d"}},
		"package":           {installed: filetest.Read(t, "../../../deploy/packages/config.yml"), addr: config.DefaultListen, data: config.DefaultData},
		"no configuration":  {addr: config.DefaultListen, data: config.DefaultData},
	} {
		t.Run(name, func(t *testing.T) {
			local.InstalledConfig = filepath.Join(t.TempDir(), "config.yml")
			if c.installed != "" {
				filetest.Write(t, local.InstalledConfig, c.installed)
			}
			flags := local.Flags{Mirror: []string{"docker.io"}}
			var marker markerFile
			set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
			flags.Add(set)
			marker.add(set)
			require.NoError(t, set.Parse(c.args))
			err := useImageDefaults(&flags, &marker)
			if c.addr == "" {
				require.ErrorContains(t, err, "add --config "+local.InstalledConfig)
				return
			}
			require.NoError(t, err)
			s, err := flags.Load()
			require.NoError(t, err)
			require.True(t, s.Config.Mirror.Only)
			require.Equal(t, c.addr, s.Config.HTTP.Addr)
			require.Equal(t, c.data, s.Storage.Embedded)
			require.Equal(t, c.marker, marker)
		})
	}
}

func TestGreetingOfACache(t *testing.T) {
	s, err := config.LoadCache("", t.TempDir(), []string{"docker.io", "ghcr.io"})
	require.NoError(t, err)
	s.Config.HTTP.Addr = "127.0.0.1:0"
	registry := servertest.Start(t, s)
	var out bytes.Buffer
	printWelcome(&out, s, registry.Server)
	require.Regexp(t, `cache of   docker.io, ghcr.io
  pull from  localhost:\d+, as in: docker pull localhost:\d+/docker.io/library/alpine
  browse at  http://localhost:\d+/ui/cache
`, out.String())
	require.NotContains(t, out.String(), "push")
}
