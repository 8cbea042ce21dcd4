package main

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The findings, the pending loss, and the suspension of an earlier version still hold.
func TestDamageOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, commit := range []string{"ea152088", "b70114d6"} {
		t.Run(commit, func(t *testing.T) { testEarlierDamage(t, commit) })
	}
}

func testEarlierDamage(t *testing.T, commit string) {
	dir, want := storeOf(t, commit+"-damaged")
	store, closeStore := openArchivedStore(t, dir)
	findings, err := store.DB().Records().Findings(t.Context())
	require.NoError(t, err)
	var damaged []string
	for _, finding := range findings {
		damaged = append(damaged, finding.Name)
	}
	require.ElementsMatch(t, []string{want.Damage.Record, want.Damage.List}, damaged)
	closeStore()

	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	isPending, isSuspended := lossOf(t, dir)
	require.True(t, isPending)
	require.True(t, isSuspended)
	status := clitest.RunIn(t, dir, "status", "--json").Out
	for _, code := range []string{"storage-content-lost", "storage-damaged", "storage-records-lost", "storage-access-suspended"} {
		require.Contains(t, status, code)
	}
}

// A loss that an earlier version has repaired and accepted raises no alarm again.
func TestRepairedLossOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, commit := range []string{"ea152088", "b70114d6"} {
		t.Run(commit, func(t *testing.T) { testEarlierRepairedLoss(t, commit) })
	}
}

func testEarlierRepairedLoss(t *testing.T, commit string) {
	dir, want := storeOf(t, commit+"-repaired")
	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	isPending, isSuspended := lossOf(t, dir)
	require.False(t, isPending)
	require.False(t, isSuspended)
	status := clitest.RunIn(t, dir, "status", "--json").Out
	require.Contains(t, status, `"problems"`)
	require.NotContains(t, status, "storage-records-lost")
}

// A damaged replica that an earlier version has found is known before any read, until a repair.
func TestDamagedReplicaOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "b70114d6-replicas")
	damagedGroups := func() []uint32 {
		store, closeStore := openArchivedStore(t, dir)
		defer closeStore()
		groups, err := store.DB().Records().DamagedGroups(t.Context())
		require.NoError(t, err)
		return groups
	}
	require.Equal(t, []uint32{1}, damagedGroups())
	clitest.InStore(t, dir, "repair")
	require.Empty(t, damagedGroups())
	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
}

// A truncation that an earlier version has found is not forgotten, so a later rebuild of the index
// cannot silently return a tag to its earlier image.
func TestTruncationOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "8aadaea9-truncated")
	address, stop := serveStore(t, dir)
	requireAnswers(t, address, want.Answers)
	storeClient(t, address).Expect(http.StatusNotFound, http.MethodGet, want.Truncation.Path, nil, "Accept", clitest.OciImage)
	stop()
	_, isSuspended := lossOf(t, dir)
	require.False(t, isSuspended, "the index knows the lost records")

	require.NoError(t, os.RemoveAll(filepath.Join(dir, "data", "group-1", "index")))
	refusal := clitest.RunIn(t, dir, "ls")
	require.Contains(t, refusal.ErrOut, "data is missing")
	require.Contains(t, refusal.ErrOut, "--accept-loss")
}

// An earlier version's rebuild after a truncation is one unknown loss. It needs no second consent,
// keeps its time in a copy of the directory, and suspends access until a repair accepts it.
func TestRebuildOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "8aadaea9-rebuilt")
	losses := filepath.Join(dir, "data", "group-1", "losses")
	archived, err := os.Stat(losses)
	require.NoError(t, err)
	require.Contains(t, filetest.Read(t, losses), "@rebuild")
	require.NoError(t, os.Chtimes(losses, time.Time{}, want.Archived.Add(time.Hour)))

	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	moved := storeClient(t, address).Expect(http.StatusOK, http.MethodGet, want.Truncation.Path, nil, "Accept", clitest.OciImage)
	require.Equal(t, want.Truncation.Earlier, moved.Header.Get("Docker-Content-Digest"))
	require.WithinDuration(t, archived.ModTime(), engine.LossTime(filepath.Dir(losses)), time.Second)
	isPending, isSuspended := lossOf(t, dir)
	require.True(t, isPending)
	require.True(t, isSuspended)

	clitest.InStore(t, dir, "repair", "--accept-loss")
	isPending, isSuspended = lossOf(t, dir)
	require.False(t, isPending)
	require.False(t, isSuspended)
}

// lossOf reports whether the registry in dir has a pending loss, and whether access is suspended.
func lossOf(t *testing.T, dir string) (isPending, isSuspended bool) {
	t.Helper()
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	loss, err := store.DB().Records().PendingLoss(t.Context())
	require.NoError(t, err)
	suspension, err := store.DB().Records().Suspension(t.Context())
	require.NoError(t, err)
	return !loss.IsZero(), !suspension.IsZero()
}
