package config_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestOwnKeys(t *testing.T) {
	load := func(more string) *config.Config {
		s := mustLoad(t, "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"+more)
		return s.Config
	}
	for _, none := range []string{"", "metrics:\n", "http: {addr: ':5000'}\n"} {
		require.Equal(t, 20, load(none).Metrics.Repositories, none)
		require.Empty(t, load(none).HTTP.TrustedProxies, none)
		require.Equal(t, time.Minute, load(none).Proxy.CheckEvery(), none)
		require.False(t, load(none).Proxy.FollowDeletions, none)
	}
	own := load("metrics: {repositories: 0}\nhttp: {trustedproxies: [10.0.0.0/8, '::1', unix]}\n")
	require.Zero(t, own.Metrics.Repositories)
	networks, err := own.HTTP.Trusted()
	require.NoError(t, err)
	require.Len(t, networks, 2)
	require.Zero(t, own.HTTP.MaxChunk)
	for value, want := range map[string]config.Size{"100MiB": 100 << 20, "100000000": 100_000_000} {
		own = load("http: {maxchunk: " + value + "}\n")
		require.Equal(t, want, own.HTTP.MaxChunk)
	}

	own = load("proxy: {remoteurl: 'https://r.example.org', checkinterval: 0s, followdeletions: true, aliases: [docker.io, 'r:5000']}\n")
	require.Zero(t, own.Proxy.CheckEvery())
	require.True(t, own.Proxy.FollowDeletions)
	require.Equal(t, []string{"docker.io", "r:5000"}, own.Proxy.Aliases)
	require.Equal(t, time.Minute, load("proxy: {remoteurl: 'https://r.example.org', checkinterval: }\n").Proxy.CheckEvery())
	for _, bad := range []string{"checkinterval: -1s", "checkinterval: soon", "connections: 0", "connections: 17", "followdeletions: 7", "aliases: ['https://docker.io']", "aliases: ['']", "alias: docker.io"} {
		_, err := config.Load(file(t, "version: 0.1\nstorage: {elliptics: {embedded: /data}}\nproxy: {remoteurl: 'https://r.example.org', "+bad+"}\n"))
		require.Error(t, err, bad)
	}

	t.Setenv("REGISTRY_METRICS_REPOSITORIES", "7")
	t.Setenv("REGISTRY_HTTP_TRUSTEDPROXIES", "[192.0.2.1]")
	own = load("")
	require.Equal(t, 7, own.Metrics.Repositories)
	require.Equal(t, []string{"192.0.2.1"}, own.HTTP.TrustedProxies)
}

func TestMirroredRegistries(t *testing.T) {
	load := func(text string) (*config.Settings, error) {
		return config.Load(file(t, "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"+text+"\n"))
	}
	s, err := load("mirror: {registries: [{name: docker.io}, {name: r.example.org, url: 'http://r.example.org:5000', check: 5m, keep: 90d}], space: 500GiB}")
	require.NoError(t, err)
	require.Equal(t, config.Size(500<<30), s.Config.Mirror.Space)
	list := s.Config.Mirror.Registries
	require.Equal(t, 90*24*time.Hour, list[1].Keep)
	require.Equal(t, "https://docker.io", list[0].Address())
	require.Equal(t, time.Minute, list[0].CheckEvery())
	require.Equal(t, "http://r.example.org:5000", list[1].Address())
	require.Equal(t, 5*time.Minute, list[1].CheckEvery())
	t.Run("the environment has passwords", func(t *testing.T) {
		t.Setenv("REGISTRY_MIRROR_REGISTRIES_0_PASSWORD", "secret")
		s, err := load("mirror: {registries: [{name: docker.io, username: alice}]}")
		require.NoError(t, err)
		require.Equal(t, "secret", s.Config.Mirror.Registries[0].Password)
	})
	for text, want := range map[string]string{
		"mirror: {registries: [{url: 'https://docker.io'}]}":                                         "mirror.registries[0].name",
		"mirror: {registries: [{name: 'r.example.org:5000'}]}":                                       "a port belongs in url",
		"mirror: {space: 0, registries: [{name: docker.io}]}":                                        "mirror.space",
		"mirror: {registries: [{name: docker.io, keep: 5m}]}":                                        "mirror.registries[0].keep",
		"mirror: {registries: [{name: docker.io, delay: 1d, minlifetime: 2d}]}":                      "not longer than delay",
		"mirror: {registries: [{name: a.org, url: '127.0.0.1:5000'}]}":                               "mirror.registries[0].url: bad value",
		"mirror: {registries: [{name: a.org, repositories: ['a.org/b/*']}]}":                         "mirror.registries[0].repositories: bad value \"a.org/b/*\"; expected a name without a.org/, such as b/*",
		"mirror: {registries: [{name: a.org, private: ['a.org/b/*']}]}":                              "mirror.registries[0].private: bad value",
		"mirror: {registries: [{name: docker.io/library}]}":                                          "the first part of names",
		"mirror: {registries: [{name: a.org}, {name: a.org}]}":                                       "a name that no other registry has",
		"mirror: {registries: [{name: a.org}]}\nproxy: {remoteurl: 'https://r.example.org'}":         "list that among mirror.registries",
		"mirror: {registries: [{name: a.org, passwordfile: /none}]}":                                 "mirror.registries[0].passwordfile: stat /none",
		"mirror: {registries: [{name: a.org, password: x, passwordfile: /none}]}":                    "remove all but one",
		"proxy: {remoteurl: 'https://r.example.org', passwordfile: /none}":                           "proxy.passwordfile: stat /none",
		"mirror: {registries: [{name: a.org, url: 'http://localhost:5000'}]}\nhttp: {addr: ':5000'}": "the address of this one",
	} {
		_, err := load(text)
		require.ErrorContains(t, err, want, text)
	}
}
