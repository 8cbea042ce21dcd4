package server_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
)

func TestStopOfASingleServerIsAFact(t *testing.T) {
	t.Parallel()
	r := trailConfig(t).start(t)
	r.pushAs("lea", "app", "1", http.StatusCreated)
	file := filepath.Join(r.trailDir(), "stopped")
	r.stop()
	require.FileExists(t, file)
	stopped := time.Now().UTC().AddDate(0, 0, -2)
	require.NoError(t, os.WriteFile(file, []byte(stopped.Format(time.RFC3339)), 0o600))
	r.restart()

	want := "The server was stopped from " + stopped.Format(time.DateTime) + " to "
	download := as(t, "eve").Expect(http.StatusOK, "GET", r.url+"/ui/audit/download?q=app", nil).Text()
	require.Equal(t, 1, strings.Count(download, `"action":"gap","reason":"`+want), download)
	require.Empty(t, r.searchAudit("").AuditNotices)
	var pulled web.PulledBy
	as(t, "lea").GetJSON(r.url+"/ui/pulled/app:1", &pulled)
	require.Empty(t, pulled.Notices)
	for _, path := range []string{"/ui/access?view=audit", "/ui/pulled/app:1"} {
		require.Contains(t, as(t, "eve").Expect(http.StatusOK, "GET", r.url+path, nil, "Accept", "text/html").Text(), want)
	}
	require.NotContains(t, as(t, "root").Expect(http.StatusOK, "GET", r.url+"/ui/status", nil).Text(), "audit-trail")
}
