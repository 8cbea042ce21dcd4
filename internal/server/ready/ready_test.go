package ready

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
)

func TestReadinessNamesOnlyLastingTaskFailures(t *testing.T) {
	hourAgo := time.Now().Add(-time.Hour)
	require.Equal(t, []string{"webhook"}, failingTasks([]task.Status{
		{Name: "backfill", FailingSince: time.Now()},
		{Name: "retention", Failures: 3},
		{Name: "webhook", Target: "a", FailingSince: hourAgo},
		{Name: "webhook", Target: "b", FailingSince: hourAgo},
	}))
}

func TestReadyWithQuorumParameter(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		target   string
		noQuorum bool
		want     int
	}{
		{"/readyz", true, http.StatusOK},
		{"/readyz?quorum", true, http.StatusServiceUnavailable},
		{"/readyz?quorum", false, http.StatusOK},
		{"/livez?quorum", true, http.StatusOK},
	} {
		w := httptest.NewRecorder()
		checks := Handler(func(context.Context) Condition { return Condition{Status: StatusDegraded, NoQuorum: c.noQuorum} })
		checks.ServeHTTP(w, httptest.NewRequest(http.MethodGet, c.target, nil))
		require.Equal(t, c.want, w.Code, "%+v", c)
	}
}

func TestOnlyQuorumParameterAwaitsPromotion(t *testing.T) {
	checks := Handler(func(context.Context) Condition { return Condition{Status: StatusOK, AwaitsPromotion: true} })
	for target, want := range map[string]int{"/readyz": http.StatusOK, "/readyz?quorum": http.StatusServiceUnavailable} {
		w := httptest.NewRecorder()
		checks.ServeHTTP(w, httptest.NewRequest(http.MethodGet, target, nil))
		require.Equal(t, want, w.Code, target)
	}
}
