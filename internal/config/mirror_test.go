package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const withoutMirror = "version: 0.1\nstorage: {elliptics: {embedded: data}}\n"

func TestPlainNamesOfUpstreams(t *testing.T) {
	for _, list := range []string{"[docker.io, ghcr.io]", "[docker.io, {name: ghcr.io}]", "docker.io,ghcr.io", "docker.io ghcr.io"} {
		s, err := config.Load(filetest.Temp(t, "config.yml", withoutMirror+"mirror:\n  registries: "+list))
		require.NoError(t, err, list)
		require.Equal(t, []config.MirroredRegistry{{Name: "docker.io"}, {Name: "ghcr.io"}}, s.Config.Mirror.Registries, list)

		t.Run(list, func(t *testing.T) {
			t.Setenv("REGISTRY_MIRROR_REGISTRIES", list)
			t.Setenv("REGISTRY_MIRROR_REGISTRIES_1_USERNAME", "alice")
			t.Setenv("REGISTRY_MIRROR_REGISTRIES_1_PASSWORD", "secret")
			s, err := config.Default("")
			require.NoError(t, err)
			require.Equal(t, []string{"docker.io", "ghcr.io"}, s.Config.Mirror.Names())
			require.Equal(t, "alice", s.Config.Mirror.Registries[1].Username)
		})
	}
}

func TestMistakesInPlainNames(t *testing.T) {
	for section, want := range map[string]string{
		"registries:\n    - docker.io\n    - localhost:5000": `config.yml:6: mirror.registries[1].name: bad value "localhost:5000"`,
		"registries: [docker.io, docker.io]":                 "a name that no other registry has",
		"registries:\n    - name:docker.io":                  "the space after the colon is missing",
		"only: true":                                         "mirror.only: nothing is mirrored",
	} {
		_, err := config.Load(filetest.Temp(t, "config.yml", withoutMirror+"mirror:\n  "+section))
		require.ErrorContains(t, err, want)
	}
	t.Setenv("REGISTRY_MIRROR_REGISTRIES", "docker.io,https://ghcr.io")
	_, err := config.Default("")
	require.ErrorContains(t, err, "REGISTRY_MIRROR_REGISTRIES: mirror.registries[1].name: bad value")
}

func TestLoadCache(t *testing.T) {
	upstreams := []string{"docker.io", "ghcr.io"}
	file := filetest.Temp(t, "config.yml", withoutMirror+"mirror: {space: 10GiB, registries: []}")
	s, err := config.LoadCache(file, "", upstreams)
	require.NoError(t, err)
	require.True(t, s.Config.Mirror.Only)
	require.Equal(t, upstreams, s.Config.Mirror.Names())
	reread, err := s.Reread()
	require.NoError(t, err)
	require.Empty(t, s.NeedRestart(reread), "a reload keeps the flag")

	for section, key := range map[string]string{
		"mirror: {registries: [quay.io]}":                     "mirror.registries",
		"proxy: {remoteurl: 'https://registry.example.org'}":  "proxy.remoteurl",
		"follow: [{name: hq, url: 'https://hq.example.org'}]": "follow",
	} {
		_, err := config.LoadCache(filetest.Temp(t, "config.yml", withoutMirror+section), "", upstreams)
		require.ErrorContains(t, err, "--mirror cannot be combined with "+key)
	}
	for _, names := range [][]string{{}, {""}, {"docker.io", "https://alice:s3cr3t@ghcr.io"}, {"localhost:5000"}} {
		_, err := config.LoadCache("", "", names)
		require.ErrorContains(t, err, "--mirror: ")
		require.NotContains(t, err.Error(), "s3cr3t")
	}
	t.Setenv("REGISTRY_MIRROR_REGISTRIES", "quay.io")
	_, err = config.LoadCache("", "", upstreams)
	require.ErrorContains(t, err, "--mirror cannot be combined with mirror.registries")
}

func TestFlagAcceptsTheSeparatorsOfTheFile(t *testing.T) {
	for _, lists := range [][]string{{"docker.io", " ghcr.io"}, {"docker.io;ghcr.io"}, {"docker.io ghcr.io"}, {"docker.io,ghcr.io"}, {"'docker.io", "ghcr.io'", ""}} {
		s, err := config.LoadCache("", t.TempDir(), lists)
		require.NoError(t, err, lists)
		require.Equal(t, []string{"docker.io", "ghcr.io"}, s.Config.Mirror.Names())
	}
}

func TestWarningsAboutUpstreams(t *testing.T) {
	file := filetest.Temp(t, "password", "secret")
	for section, want := range map[string]string{
		"mirror: {registries: [registry-1.docker.io]}":                                             "name it docker.io",
		"mirror: {registries: [index.docker.io, docker.io]}":                                       "",
		"mirror: {registries: [{name: a.example, username: alice}]}":                               "username: the login has no password",
		"mirror: {registries: [{name: a.example, password: secret}]}":                              "password: the login has no user",
		"mirror: {registries: [{name: a.example, passwordfile: '" + file + "'}]}":                  "passwordfile: the login has no user",
		"mirror: {registries: [{name: a.example, username: alice, passwordfile: '" + file + "'}]}": "",
		"mirror: {registries: [{name: a.example, exec: {command: helper}}]}":                       "",
		"proxy:\n  remoteurl: https://a.example\n  username: alice\n  password: #abc":              "proxy.username: the login has no password",
	} {
		s, err := config.Load(filetest.Temp(t, "config.yml", withoutMirror+section))
		require.NoError(t, err, section)
		if want == "" {
			require.Empty(t, s.Warnings, section)
			continue
		}
		require.Len(t, s.Warnings, 1, section)
		require.Contains(t, s.Warnings[0], want)
	}
}

func TestTrustedRealmsAreOrigins(t *testing.T) {
	for realm, isValid := range map[string]bool{
		"https://auth.example": true, "https://auth.example:8443/": true, "auth.example": false, "https://*.example": false,
		"https://auth.example/token": false, "https://ann@auth.example": false, "https://auth.example?a": false,
	} {
		_, err := config.Load(file(t, embedded+"proxy: {remoteurl: 'https://a.example', trustedrealms: ['"+realm+"']}"))
		require.Equal(t, isValid, err == nil, "%s: %v", realm, err)
	}
}

func TestProxyServesPrivateImagesOnlyInPlaceOfDistribution(t *testing.T) {
	const rules = "\npolicy: {access: [{name: all, repositories: ['**'], pull: [anonymous]}]}"
	const distribution = "version: 0.1\nstorage: {filesystem: {rootdirectory: /data}}\n"
	for _, c := range []struct {
		storage, private string
		isListed, isOpen bool
	}{
		{withoutMirror, "", false, true},
		{withoutMirror, ", private: ['**']", true, false},
		{distribution, "", true, true},
		{distribution, ", private: []", false, true},
	} {
		s, err := config.LoadDistribution(file(t, c.storage+"proxy: {remoteurl: 'https://a.example', username: a, password: b"+c.private+"}"+rules))
		require.NoError(t, err)
		require.Equal(t, c.isListed, s.ProxyPrivate().Match("alice/app"), "%+v", c)
		_, isOpen := s.Policy.Access.Allows(policy.User{}, "alice/app", policy.Pull)
		require.Equal(t, c.isOpen, isOpen, "%+v", c)
	}
}
