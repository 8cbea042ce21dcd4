package config_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestFollowSection(t *testing.T) {
	load := func(sections string) (*config.Settings, error) {
		path := filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {embedded: data}}\n"+sections)
		return config.Load(path)
	}
	const hq = "follow: [{name: hq, url: 'https://hq.example.com'"
	s, err := load(hq + ", username: a, password: b, into: hq, repositories: [shop/**]}]")
	require.NoError(t, err)
	f := s.Config.Follow[0]
	require.Equal(t, time.Minute, f.Check)
	require.Equal(t, 25, f.MaxChanged)
	require.True(t, f.Selects("hq/shop/app"))
	require.False(t, f.Selects("shop/app") || f.Selects("hq/app"))
	s, err = load("follow: [{name: hq, url: 'http://localhost:5000'}]") // as after a failover
	require.NoError(t, err)
	require.Contains(t, strings.Join(s.Warnings, "\n"), "the registry's own address")

	for section, want := range map[string]string{
		"follow: [{url: 'https://hq.example.com'}]":                       "follow[0].name",
		"follow: [{name: 'H Q', url: 'https://hq.example.com'}]":          "follow[0].name",
		"follow: [{name: hq}]":                                            "follow[0].url",
		"follow: [{name: hq, url: 'https://a:b@hq.example.com'}]":         "must not contain credentials",
		hq + "}, {name: hq, url: 'https://dr.example.com'}]":              "follow[1].name",
		hq + ", into: 'hq/*'}]":                                           "follow[0].into",
		hq + ", into: 'hq.'}]":                                            "follow[0].into",
		hq + ", into: quay.io}]\nmirror: {registries: [{name: quay.io}]}": "follow[0].into",
		hq + ", username: a}]":                                            "username needs a password",
		hq + ", password: b}]":                                            "follow[0].username: missing",
		"follow: [{name: hq, url: hq}]":                                   `"hq"; expected an address, such as https://example.org`,
		hq + ", check: 1ms}]":                                             "follow[0].check",
		hq + ", maxchanged: 0}]":                                          "follow[0].maxchanged",
		hq + ", passwordfile: /missing}]":                                 "follow[0].passwordfile",
		hq + "}]\nproxy: {remoteurl: 'https://quay.io'}":                  "proxy section",
	} {
		_, err := load(section)
		require.ErrorContains(t, err, want, section)
	}

	for section, want := range map[string]string{
		"follow: [{name: hq, url: 'https://hq.example.com/?token=S3CRET'}]":          "must not contain a query",
		"follow: [{name: hq, url: 'http://u:S3CRET@127.0.0.1:x'}]":                   "follow[0].url",
		"follow: ['https://u:S3CRET@hq.example.com']":                                "follow[0]",
		"mirror: {registries: [{name: hq, url: 'u:S3CRET@hq.example.com'}]}":         "registries[0].url",
		"proxy: {remoteurl: 'http://u:S3CRET@localhost:5000'}":                       "the address of this one",
		"notifications: {endpoints: [{name: a, url: 'htp://u:S3CRET@example.com'}]}": "endpoints[0].url",
	} {
		_, err := load(section)
		require.ErrorContains(t, err, want, section)
		require.NotContains(t, err.Error(), "S3CRET", section)
	}
}

func TestWithoutLogin(t *testing.T) {
	require.Equal(t, "https://example.org/v2", config.WithoutLogin("https://anna:secret@example.org/v2"))
	require.Equal(t, "https://example.org", config.WithoutLogin("https://example.org"))
}
