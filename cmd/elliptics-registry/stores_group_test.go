package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A single group of two nodes opens with all its data.
func TestGroupOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, commit := range []string{"3e130906", "a5db688d", "ea152088", "b70114d6", "d54f2d3a", "04080636", "1764a646"} {
		t.Run(commit, func(t *testing.T) {
			dir, want := storeOf(t, commit+"-group")
			startArchivedNodes(t, dir, "node1", "node2")
			testEarlierStore(t, dir, "", want)
		})
	}
}

// The markers of an earlier version reveal a node that was wiped during the upgrade.
func TestMarkersOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "3e130906-group")
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "wiped/group-1"), 0o700))
	require.NoError(t, os.Rename(filepath.Join(dir, "node2/group-1/ids"), filepath.Join(dir, "wiped/group-1/ids")))
	startArchivedNodes(t, dir, "node1", "wiped")
	address, stop := serveStore(t, dir)
	defer stop()
	storeClient(t, address).Expect(http.StatusServiceUnavailable, http.MethodGet, want.Answers[0].Path, nil)
}

// startArchivedNodes runs a node of group 1 in each of the named directories below dir, and enters
// their addresses in the configuration.
func startArchivedNodes(t *testing.T, dir string, names ...string) {
	var remotes []string
	for _, name := range names {
		n, err := node.OpenDir(filepath.Join(dir, name), []uint32{1}, node.Config{Listen: "127.0.0.1:0"})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, n.Close()) })
		remotes = append(remotes, n.Remote())
	}
	file := filepath.Join(dir, "registry.yml")
	old := regexp.MustCompile(`nodes: "[^"]*"`).FindString(filetest.Read(t, file))
	servertest.Edit(t, file, old, fmt.Sprintf("reviewwindow: %s, nodes: %q", distantWindow(), strings.Join(remotes, " ")))
}

// The store of a killed registry opens despite its claim, and still lists the killed writer, whose
// entry makes the groups catch up.
func TestKilledRegistryOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "d3e2b8b0-killed")
	store, closeStore := openArchivedStore(t, dir)
	writers, err := store.DB().Records().List(t.Context(), quorum.WritersList)
	closeStore()
	require.NoError(t, err)
	require.Equal(t, 1, writers.Len())

	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
	clitest.InStore(t, dir, "fsck", "--digests")
}

// The pin of a push that an earlier version could not finish does not outlast its 70 minutes.
func TestPinOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "d54f2d3a-pinned")
	address, stop := serveStore(t, dir)
	requireAnswers(t, address, want.Answers)
	stop()

	store, closeStore := openArchivedStore(t, dir)
	store.DB().Options().Now = func() time.Time { return want.Archived.Add(70 * time.Minute) }
	err := imagestest.DeleteManifest(t.Context(), store, "library/pinned", want.Pinned, "anna")
	closeStore()
	require.NoError(t, err)
	require.NotContains(t, clitest.RunIn(t, dir, "ls", "library/pinned", "--json").Out, want.Pinned.String())
	clitest.InStore(t, dir, "fsck", "--digests")
}
