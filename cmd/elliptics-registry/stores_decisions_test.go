package main

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
)

// storeDecisions describes the exceptions and the dismissal in an archived store.
type storeDecisions struct {
	Time                time.Time // when the store was filled
	Approved, Withdrawn exceptions.Exception
	Dismissed           string // the ID of a problem
}

// openArchivedStore connects to the storage of the registry in dir.
func openArchivedStore(t *testing.T, dir string) (_ *images.Store, closeStore func()) {
	t.Helper()
	settings, err := config.Load(filepath.Join(dir, "registry.yml"))
	require.NoError(t, err)
	storage, err := backend.OpenForTool(t.Context(), settings.Storage, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, storage.WaitForTool(t.Context()))
	store, err := images.New(storage.Store(), images.Options{})
	require.NoError(t, err)
	return store, func() { require.NoError(t, storage.Close()) }
}

// requireExceptions checks the exceptions of the running registry in dir. It reads them as of the
// time of the archive, so that it still checks them after they have expired.
func (d *storeDecisions) requireExceptions(t *testing.T, dir, address string) {
	t.Helper()
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	stored, err := exceptions.Read(t.Context(), store)
	require.NoError(t, err)
	require.Equal(t, []exceptions.Exception{d.Approved}, stored.Current(d.Time))
	require.True(t, stored.IsWithdrawn(d.Withdrawn.ID))

	pull := func(e exceptions.Exception) int {
		return storeClient(t, address).Do(http.MethodGet, "/v2/"+e.Repository+"/manifests/"+e.Target, nil, "Accept", clitest.OciImage).StatusCode
	}
	require.Equal(t, http.StatusForbidden, pull(d.Withdrawn))
	switch left := time.Until(d.Approved.Until); {
	case left > clitest.StoreTimeout:
		require.Equal(t, http.StatusOK, pull(d.Approved))
	case left < 0:
		require.Equal(t, http.StatusForbidden, pull(d.Approved))
	}
}

// requireDismissal checks that the running registry in dir reports the dismissed problem as a
// notice, which also requires that the problem has kept its ID.
func (d *storeDecisions) requireDismissal(t *testing.T, dir string) {
	t.Helper()
	isDismissed := func(p problem.Problem) bool { return p.ID == d.Dismissed }
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		out := clitest.RunIn(t, dir, "status", "--json").Out
		var status problem.Status
		require.NoError(c, json.Unmarshal([]byte(out), &status))
		require.True(c, slices.ContainsFunc(status.Notices, isDismissed), out)
	}, clitest.StoreTimeout, 200*time.Millisecond)
}

// The file "habits" of an earlier version still tells which requests have worked.
func TestHabitsOfEarlierVersion(t *testing.T) {
	t.Parallel()
	dir, want := storeOf(t, "4b952b8a")
	snapshot, err := os.ReadFile(filepath.Join(dir, "data", "habits"))
	require.NoError(t, err)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(want.Decisions.Time)) // Habits expire after a week.
		habits := failure.NewRegressions(failure.Limits{}, snapshot)
		require.True(t, habits.HasWorked(failure.HabitOf("login", "anna")))
		require.True(t, habits.HasWorked(failure.HabitOf("read", "/v2/team/app/manifests/v1", "")))
		require.False(t, habits.HasWorked(failure.HabitOf("login", "stranger")))
	})
}
