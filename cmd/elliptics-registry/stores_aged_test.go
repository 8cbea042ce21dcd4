package main

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/clockguard"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Retention counts from the times at which an earlier version found images untagged, both on that
// version's disk and after a restore from its bucket.
func TestUntaggedTimesOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "3e130906-aged")
	restored := replacementOf(t, dir, false)
	clitest.InStore(t, restored, "restore", archivedBucket, "--drill")
	forgetPulls(t, restored, "library/hello")
	requireUntaggedTimes(t, dir, want.Untagged)
	requireUntaggedTimes(t, restored, want.Untagged)
}

// forgetPulls removes a repository's pull times. A restore from an old snapshot marks every image
// as just pulled, which would hide the untagged times from a dry run.
func forgetPulls(t *testing.T, dir, repository string) {
	t.Helper()
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	require.NoError(t, store.DB().Records().RemoveList(t.Context(), db.PulledList(repository)))
}

func requireUntaggedTimes(t *testing.T, dir string, want map[digest.Digest]time.Time) {
	t.Helper()
	require.NotEmpty(t, want)
	// With a period that ends tomorrow, a dry run reports the time of each deletion.
	var period time.Duration
	for _, since := range want {
		period = max(period, time.Since(since).Round(time.Hour)+24*time.Hour)
	}
	servertest.Edit(t, filepath.Join(dir, "registry.yml"), "36500d", fmt.Sprintf("%.0fh", period.Hours()))
	report := registrytest.Decode[struct{ Deferred []gc.Expired }](t, clitest.InStore(t, dir, "garbage-collect", "--dry-run", "--json"))
	got := make(map[digest.Digest]time.Time)
	for _, deletion := range report.Deferred {
		got[deletion.Digest] = deletion.NotBefore.Add(-period)
	}
	require.Equal(t, want, got)
}

// The blobs that an earlier version has repaired are intact, and the repairs are still known.
func TestRepairsOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "3e130906-aged")
	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	clitest.InStore(t, dir, "fsck", "--digests", "--download")

	// Read the record, because "status" shows a repair only for a week.
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	repairs, err := state.RepairsRecord.Load(t.Context(), store)
	require.NoError(t, err)
	require.Equal(t, want.Healed, repairs.Value.HealedBlob)
	require.NotZero(t, repairs.Value.Refilled)
}

// The waits that an earlier version began after downtime continue, and end on time.
func TestClockTimersOfEarlierVersion(t *testing.T) {
	t.Parallel()
	dir, want := storeOf(t, "a5db688d-resumed")
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	now := want.Archived
	store.DB().Options().Now = func() time.Time { return now }
	guard := clockguard.New(store)

	since, err := guard.Downtime(t.Context())
	require.NoError(t, err)
	require.WithinDuration(t, want.DownSince, since, time.Minute)
	for _, uptime := range []time.Duration{0, 55 * time.Minute, time.Hour} {
		now = want.Archived.Add(uptime)
		require.Equal(t, uptime < time.Hour, guard.IsPaused(t.Context()), "after %v", uptime)
	}
}
