package metrics

import (
	"regexp"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

func TestNamesAreStable(t *testing.T) {
	ch := make(chan *prometheus.Desc)
	go func() {
		New(Sources{Version: "1", Commit: "2"}, 1).registry.Describe(ch)
		close(ch)
	}()
	var lines []string
	parts := regexp.MustCompile(`^Desc\{fqName: "([^"]+)", .*, constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}$`)
	values := regexp.MustCompile(`="[^"]*"`)
	for d := range ch {
		p := parts.FindStringSubmatch(d.String())
		require.NotNil(t, p, d.String())
		if regexp.MustCompile(`^(go|process)_`).MatchString(p[1]) {
			continue // metrics of the library, which depend on the version of Go
		}
		lines = append(lines, p[1]+"{"+values.ReplaceAllString(p[2], "")+p[3]+"}")
	}
	require.Greater(t, len(lines), 50)
	stabletest.Check(t, "metrics", lines)
}
