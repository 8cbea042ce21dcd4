package server_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
)

// The failures of a background task appear in the metrics and on the Status page.
func TestFailingTaskIsVisible(t *testing.T) {
	t.Parallel()
	debug := porttest.Address(t)
	var broken atomic.Bool
	broken.Store(true)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if broken.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer receiver.Close()
	r := run(t, configFile{
		http: "debug: {addr: '" + debug + "', prometheus: {enabled: true}}", elliptics: onCluster(ellipticstest.Start(t, 1)),
		more: "notifications: {endpoints: [{name: deploy, url: '" + receiver.URL + "', backoff: 50ms}]}",
	}.load(t))
	requireMetric := func(pattern string) {
		t.Helper()
		requireSoon(t, func() bool {
			text := anonymous(t).Do("GET", "http://"+debug+"/metrics", nil).Content
			return regexp.MustCompile(`(?m)^elliptics_registry_` + pattern + `$`).Match(text)
		}, pattern)
	}

	pushBlob(t, r.url, []byte("hello"))
	requireMetric(`task_failing_seconds{target="deploy",task="webhook"} \d.*[1-9].*`)
	requireMetric(`notifications_queued{endpoint="deploy"} 1`)
	for _, format := range []string{"text/html", "application/json"} {
		page := anonymous(t).Do("GET", r.url+"/ui/cluster", nil, "Accept", format).Text()
		require.Contains(t, page, "the endpoint responds with 503")
	}

	broken.Store(false)
	requireMetric(`task_failing_seconds{target="deploy",task="webhook"} 0`)
	requireMetric(`task_runs_total{result="success",target="deploy",task="webhook"} 1`)
	r.end(t)()
}
