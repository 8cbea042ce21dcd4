package main

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// Messages about a configuration do not quote a secret, even if the secret's value is the mistake.
// The helper clitest.Run checks the output.
func TestConfigurationMistakesRevealNoSecret(t *testing.T) {
	t.Parallel()
	urls := []string{
		"notifications: {endpoints: [{name: e, url: %s}]}", "health: {http: [{uri: %s}]}", "proxy: {remoteurl: %s}",
		"mirror: {registries: [{name: example.com, url: %s}]}", "follow: [{name: hq, url: %s}]",
	}
	secrets := []string{
		"http: {secret: %s}", "redis: {password: %s}", "proxy: {remoteurl: 'http://127.0.0.1:1', username: u, password: %s}",
		"follow: [{name: hq, url: 'http://127.0.0.1:1', username: u, password: %s}]",
		"notifications: {endpoints: [{name: e, url: 'http://127.0.0.1:1', headers: {Authorization: %s}}]}",
		"notifications: {endpoints: [{name: e, url: 'http://127.0.0.1:1', headers: %s}]}",
	}
	check := func(templates []string, values ...string) {
		for _, template := range templates {
			for _, value := range values {
				file := clitest.ConfigOf(t, "/data", fmt.Sprintf(template, value))
				r := clitest.Run(t, "check-config", file)
				require.Contains(t, r.Out+r.ErrOut, file, "the command has read the file")
			}
		}
	}
	check(urls, `"http://u:s3cr3t@127.0.0.1:1"`, `"u:s3cr3t@127.0.0.1"`, `"http://u:s3cr3t@127.0.0.1:port"`, `"htp://127.0.0.1/?key=s3cr3t"`, `["http://u:s3cr3t@127.0.0.1"]`)
	check(urls[:1], `"127.0.0.1/hooks/s3cr3t"`)
	check(secrets, `s3cr3t`, `[s3cr3t]`, `"s3cr3t\n"`, `"Bearer s3cr3t"`, `[[s3cr3t]]`)
}
