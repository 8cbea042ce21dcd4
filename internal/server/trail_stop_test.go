package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDaysOfAVersionWithoutATrailAreAGap(t *testing.T) {
	t.Parallel()
	r := trailConfig(t).start(t)
	r.pushAs("lea", "app", "1", http.StatusCreated)
	dir := r.trailDir()
	stopAnHourAgo := func(used time.Duration) string {
		r.stop()
		stopped := time.Now().Add(-time.Hour)
		require.NoError(t, os.Chtimes(filepath.Join(dir, "stopped"), stopped, stopped))
		require.NoError(t, os.Chtimes(filepath.Dir(dir), stopped, stopped.Add(used)))
		r.restart()
		return fmt.Sprint(r.searchAudit("").AuditNotices)
	}
	require.Equal(t, "[]", stopAnHourAgo(0), "the server's own start must not count")
	require.Contains(t, stopAnHourAgo(time.Hour), "another process used the data directory")
}
