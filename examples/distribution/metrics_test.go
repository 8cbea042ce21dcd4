//go:build full

package main

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// The program exports every metric of its alert rules, and the metrics follow an outage.
func TestMetricsOfTheAlerts(t *testing.T) {
	longtest.Skip(t)
	c := ellipticstest.Start(t, 1, 2, 3)
	debug := porttest.Address(t)
	address := start(t, fmt.Sprintf(`version: 0.1
http: {addr: "127.0.0.1:5000", debug: {addr: %q, prometheus: {enabled: true}}}
storage: {elliptics: {nodes: %q, groups: [1, 2, 3]}}
`, debug, strings.Join(c.Remotes(), " ")))
	await := func(patterns ...string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			resp, err := http.Get("http://" + debug + "/metrics")
			require.NoError(t, err)
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			for _, pattern := range patterns {
				require.Regexp(t, `(?m)^elliptics_registry_`+pattern, string(text))
			}
		}, time.Minute, 200*time.Millisecond)
	}
	write := func() {
		resp, err := http.Post("http://"+address+"/v2/hello/blobs/uploads/", "", nil)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Equal(t, http.StatusAccepted, resp.StatusCode)
	}

	write()
	healthy := []string{`ready 1`, `degraded 0`, `group_up{group="2"} 1`, `disk_free_bytes{group="2"} [1-9]`}
	rules := filetest.Read(t, "../../deploy/monitoring/distribution.yml")
	for _, used := range regexp.MustCompile(`elliptics_registry_(\w+{)job="distribution"(?:, (code="[\w-]+"))?`).FindAllStringSubmatch(rules, -1) {
		if !strings.Contains(used[2], "writes-missed") { // A notice has no series until it applies.
			healthy = append(healthy, strings.TrimSuffix(used[1]+used[2], "{")+"[ {,]")
		}
	}
	require.Greater(t, len(healthy), 15)
	await(healthy...)

	c.Stop(1)
	write()
	await(`ready 1`, `degraded 1`, `group_up{group="2"} 0`, `group_up{group="3"} 1`, `problems{code="storage-writes-missed",severity="notice"} 1`)
	c.Stop(2)
	await(`ready 0`, `groups_missing 2`)
}
