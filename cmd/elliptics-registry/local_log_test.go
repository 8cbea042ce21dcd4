package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Maintenance commands honor the same log settings as "serve", from the configuration or the
// command line.
func TestToolsLogAsServe(t *testing.T) {
	c := ellipticstest.Start(t, 1)
	clitest.NewStore(t, servertest.Load(t, clitest.ConfigWith(t, clitest.NodesOf(c))).Storage)
	for _, test := range []struct {
		section string
		args    []string
		json    bool
	}{
		{"{level: info}", nil, false},
		{"{level: info, formatter: json, fields: {service: images}}", nil, true},
		{"{level: info}", []string{"--log-format", "json"}, true},
		{"{formatter: json}", []string{"--log-format", "text"}, false},
	} {
		// An unreachable node causes a warning.
		file := clitest.ConfigWith(t, "nodes: ['"+c.Remote(0)+"', '127.0.0.1:1:2']", "log: "+test.section)
		r := clitest.MustRun(t, append([]string{"garbage-collect", "--config", file}, test.args...)...)
		require.NotContains(t, r.Out, "level", "log lines are not part of the output")
		lines := strings.Split(strings.TrimSpace(r.ErrOut), "\n")
		lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(line, "garbage-collect: ") }) // progress lines, printed only on a slow run
		require.NotEmpty(t, lines)
		for _, line := range lines {
			if !test.json {
				require.Regexp(t, `^time="\S+" level=warning msg=".*"`, line)
				continue
			}
			entry := registrytest.Decode[map[string]any](t, line)
			require.Equal(t, "warning", entry["level"])
			if strings.Contains(test.section, "service") {
				require.Equal(t, "images", entry["service"])
			}
		}
	}
	r := clitest.Run(t, "scrub", "--log-format", "xml").Expect(t, cli.StatusUsage)
	require.Equal(t, `--log-format: bad value "xml"; expected text or json`, r.Message(t))
}
