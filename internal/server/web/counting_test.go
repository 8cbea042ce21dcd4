package web

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
)

// slowUsage lists deletions only after release has been closed.
type slowUsage struct {
	reports.Usage
	release chan struct{}
}

func (u slowUsage) Deleted(ctx context.Context, limit int) ([]usage.DeletedImage, error) {
	select {
	case <-u.release:
	case <-ctx.Done():
	}
	return u.Usage.Deleted(ctx, limit)
}

func TestFreePageSaysThatItIsCounting(t *testing.T) {
	release := make(chan struct{})
	s := newSite(t, func(o *Options) { o.Usage = slowUsage{o.Usage, release} })
	s.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "a", Prefix: "team", Bytes: 10_000}}})
	s.people.viewer = everything("bob")
	s.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")

	const counting = "/ui/free?scope=team/"
	body := s.expect(http.StatusOK, counting)
	require.Contains(t, body, "data-reload>The deletions are being counted")
	require.NotContains(t, body, "Remove permanently")

	close(release)
	require.Eventually(t, func() bool {
		_, body := s.get(counting)
		return strings.Contains(body, "Remove permanently")
	}, time.Minute, time.Millisecond)

	s.image("team/new", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	require.Eventually(t, func() bool {
		_, body = s.get(counting)
		return strings.Contains(body, "Remove permanently")
	}, time.Minute, time.Millisecond)
	require.Contains(t, body, "team/new", "a report is shown only once")
}

func TestStatusPageDoesNotWaitForSlowChecks(t *testing.T) {
	monitor := problem.NewMonitor(problem.Source{Name: "the backup", Check: func(ctx context.Context) ([]problem.Problem, error) {
		<-ctx.Done()
		return nil, nil
	}})
	defer monitor.Close()
	s := newSite(t, func(o *Options) {
		o.Status = func(ctx context.Context) problem.Status { return problem.NewStatus(monitor.Check(ctx), nil) }
	})
	s.people.viewer = access.Viewer{Name: "root", Admin: true, May: func(string, string) bool { return true }}
	_, body := s.get("/ui/status")
	require.Contains(t, body, "The check of the backup has not finished yet.")
	require.Contains(t, body, `data-reload="wait"`)
}

// Each request runs the checks again, so only a request that waits can get a complete status.
func TestReloadedStatusPageWaitsForSlowChecks(t *testing.T) {
	monitor := problem.NewMonitor(problem.Source{Name: "the backup", Check: func(context.Context) ([]problem.Problem, error) {
		time.Sleep(3 * listWait)
		return nil, nil
	}})
	defer monitor.Close()
	s := newSite(t, func(o *Options) {
		o.Status = func(ctx context.Context) problem.Status { return problem.NewStatus(monitor.Check(ctx), nil) }
	})
	s.people.viewer = access.Viewer{Name: "root", Admin: true, May: func(string, string) bool { return true }}
	body := s.expect(http.StatusOK, "/ui/status?wait=1")
	require.NotContains(t, body, "has not finished yet")
	require.NotContains(t, body, "data-reload")
}

// A closed search index never completes, like an index with a repository that cannot be read.
func TestPagesOfTheSearchIndexReloadOnlyOnce(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	s.handler.opt.Search.Close()
	_, body := s.get("/ui/vulnerabilities")
	require.Contains(t, body, `data-reload="wait"`)
	_, body = s.get("/ui/vulnerabilities?wait=1")
	require.Contains(t, body, "The list is incomplete")
	require.NotContains(t, body, "data-reload")

	_, body = s.get("/ui/search?q=app")
	require.Contains(t, body, `data-reload="wait"`)
	_, body = s.get("/ui/search?q=app&wait=1")
	require.NotContains(t, body, "data-reload")
}

func TestFreeReportIncludesTheViewersDeletion(t *testing.T) {
	s := newSite(t)
	image := s.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	// This report stands for one that a browser has requested, but has not fetched.
	require.Empty(t, s.handler.reports.Freeable.Get(t.Context(), time.Minute).Value.Deletions)
	status, _, body := s.post("/ui/delete", url.Values{"repository": {"team/app"}, "digest": {string(image.Digest)}})
	require.Equal(t, http.StatusSeeOther, status, body)
	require.Equal(t, map[string]int{"team/app": 1}, s.handler.reports.Freeable.Get(t.Context(), time.Minute).Value.Deletions)
}
