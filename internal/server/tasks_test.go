package server_test

import (
	"net/http"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// The failures of a background task appear in the metrics and on the Status page.
func TestFailingTaskIsVisible(t *testing.T) {
	t.Parallel()
	receiver := newFlakyServer(t, respondWith(http.StatusOK))
	repair := receiver.failWith(respondWith(http.StatusServiceUnavailable))
	r := configFile{
		metrics: true, elliptics: oneGroup(t),
		more: "notifications: {endpoints: [{name: deploy, url: '" + receiver.url + "', backoff: 50ms}]}",
	}.start(t)
	requireMetric := func(pattern string) {
		t.Helper()
		line := regexp.MustCompile(`(?m)^elliptics_registry_` + pattern + `$`)
		requireSoon(t, func() bool { return line.MatchString(r.metrics()) }, pattern)
	}

	pushBlob(t, r.url, []byte("hello"))
	requireMetric(`task_failing_seconds{target="deploy",task="webhook"} \d.*[1-9].*`)
	requireMetric(`notifications_queued{endpoint="deploy"} 1`)
	for _, format := range []string{"text/html", "application/json"} {
		page := anonymous(t).Do("GET", r.url+"/ui/cluster", nil, "Accept", format).Text()
		require.Contains(t, page, "the endpoint responds with 503")
	}

	repair()
	requireMetric(`task_failing_seconds{target="deploy",task="webhook"} 0`)
	requireMetric(`task_runs_total{result="success",target="deploy",task="webhook"} 1`)
	r.stop()
}
