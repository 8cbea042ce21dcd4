package main

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const archivedBucket = "s3://images/production"

// storeBackup describes the bucket of an archived store.
type storeBackup struct {
	EvictedBlobs int           `json:"evicted_blobs"`
	Earlier      string        // a snapshot from before the last purge
	Purged       []storeAnswer // responses for a purged image, which only the snapshot Earlier has

	restoreEarlier func() // set by serve
}

// serve starts an S3 server with the objects in dir/bucket, and enters its address in all
// configurations below dir.
func (b *storeBackup) serve(t *testing.T, dir string) {
	server := s3test.NewServer(t)
	client := server.Client(t)
	earlier := make(map[string][]byte)
	b.restoreEarlier = func() {
		for key, content := range earlier {
			require.NoError(t, client.Put(t.Context(), key, content))
		}
	}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		key, isObject := strings.CutPrefix(name, "bucket/")
		if err != nil || entry.IsDir() || !isObject && entry.Name() != "registry.yml" {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if key == "snapshots/"+b.Earlier || strings.HasPrefix(key, "indexes/") {
			earlier[key] = content
		}
		if isObject {
			return client.Put(t.Context(), key, content)
		}
		return os.WriteFile(filepath.Join(dir, name), bytes.ReplaceAll(content, []byte("http://127.0.0.1:3"), []byte(server.Options.Endpoint)), 0o600)
	}))
}

// requireBackupContinues checks that an archived registry still writes to its bucket, that its
// evicted layers are intact, and that it remembers what was purged.
func requireBackupContinues(t *testing.T, dir, address string, want storeContents) {
	t.Helper()
	status := registrytest.Decode[bucket.Status](t, clitest.InStore(t, dir, "bucket", "sync", "--json"))
	require.True(t, strings.HasPrefix(want.Backup.Earlier, status.Branch), "the branch changed to %s", status.Branch)
	require.Empty(t, status.OpenBranches)
	require.Equal(t, want.Backup.EvictedBlobs, status.EvictedBlobs)
	clitest.InStore(t, dir, "fsck", "--download")

	want.Backup.restoreEarlier() // On a slow machine, the registry runs long enough to let it expire.
	r := clitest.RunIn(t, dir, "import", archivedBucket, "library/leak", "--snapshot", want.Backup.Earlier)
	require.Contains(t, r.Out+r.ErrOut, "purged")
	requireMissing(t, address, want.Backup.Purged)
}

func requireMissing(t *testing.T, address string, answers []storeAnswer) {
	t.Helper()
	for _, a := range answers {
		storeClient(t, address).Expect(http.StatusNotFound, http.MethodGet, a.Path, nil, "Accept", clitest.OciImage)
	}
}

// replacementOf returns an empty directory with the configuration of an archived registry, changed
// to that of a single server. The disk keeps all layers unless evict is true.
func replacementOf(t *testing.T, original string, evict bool) (dir string) {
	dir = t.TempDir()
	text := filetest.Read(t, filepath.Join(original, "registry.yml"))
	text = regexp.MustCompile(`embedded: .*, namespace`).ReplaceAllString(text, "embedded: "+dir+"/data, namespace")
	if !evict {
		text = strings.Replace(text, ", local: 16MiB", "", 1)
	}
	filetest.Write(t, filepath.Join(dir, "registry.yml"), text)
	return dir
}

// A bucket that an earlier version wrote restores everything that was backed up.
func TestBucketOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, c := range []struct {
		archive, registry string
		evict             bool
	}{
		{"d4bd9191", ".", false}, {"d4bd9191-cluster", "reg1", true},
		{"eddac052", ".", true}, {"eddac052-cluster", "reg1", false},
		{"4b952b8a", ".", false}, {"4b952b8a-cluster", "reg1", true},
		{"01183edb", ".", true}, {"01183edb-cluster", "reg1", false},
		{"3e130906", ".", false}, {"3e130906-cluster", "reg1", true},
		{"a5db688d", ".", true}, {"a5db688d-cluster", "reg1", false},
		{"ea152088", ".", false}, {"ea152088-cluster", "reg1", true},
		{"b70114d6", ".", true}, {"b70114d6-cluster", "reg1", false},
		{"8aadaea9", ".", false}, {"8aadaea9-cluster", "reg1", true},
		{"d3e2b8b0", ".", true}, {"d3e2b8b0-cluster", "reg1", false},
		{"d54f2d3a", ".", false}, {"d54f2d3a-cluster", "reg1", true},
		{"04080636", ".", true}, {"04080636-cluster", "reg1", false},
		{"1764a646", ".", false}, {"1764a646-cluster", "reg1", true},
	} {
		t.Run(c.archive, func(t *testing.T) {
			// A sample restores each version's bucket once, and a cluster's only for the newest.
			if commit, isCluster := strings.CutSuffix(c.archive, "-cluster"); isCluster && commit != archivedClusters[len(archivedClusters)-1] {
				longtest.SkipRepetition(t)
			}
			t.Parallel()
			archive, want := storeOf(t, c.archive)
			dir := replacementOf(t, filepath.Join(archive, c.registry), c.evict)
			clitest.InStore(t, dir, "restore", archivedBucket, "--claim", "--tokens")
			receiver := startHookReceiver(t)
			address, stop := serveStore(t, dir, receiver.variable)
			defer stop()

			requireAnswers(t, address, slices.DeleteFunc(slices.Clone(want.Answers), func(a storeAnswer) bool {
				return strings.Contains(a.Path+a.Body, "upstream.example.com") || a.Path == "/v2/_catalog" // Mirrored images are not backed up.
			}))
			requireMissing(t, address, want.Backup.Purged)
			requirePages(t, address, want.BackedUpPages)
			requireTokens(t, address, want)
			requireAccounts(t, dir, address, want)
			requireTeams(t, dir, address, want)
			requireTeamRules(t, address, want)
			receiver.requireTestEvent(t, address, want)
			requireTrail(t, address, want)
			requireImportedRank(t, dir, want)
			requireBlocks(t, dir, address, want)
			requireDigestTag(t, dir, want)
			if want.Decisions != nil {
				want.Decisions.requireExceptions(t, dir, address)
			}
			for _, tag := range []string{"library/hello:latest", "library/hello:moved", "hq/shop/app:moved"} {
				require.Equal(t, historyDigests(t, string(want.Histories[tag])), historyDigests(t, clitest.InStore(t, dir, "history", "--json", tag)), tag)
			}
			resp := storeClient(t, address).Do(http.MethodPost, "/v2/hq/shop/app/blobs/uploads/", nil)
			require.Contains(t, resp.Text(), "follows shop/app", resp.Status)
			storeClient(t, address).Expect(http.StatusAccepted, http.MethodPost, "/v2/hq/shop/promoted/blobs/uploads/", nil)
			clitest.InStore(t, dir, "bucket", "sync")
			clitest.InStore(t, dir, "fsck", "--digests", "--download")
		})
	}
}

// The bucket of a registry whose only logins were a password file restores too.
func TestBucketWithoutAccountsOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	archive, want := storeOf(t, "d54f2d3a-password")
	dir := replacementOf(t, archive, false)
	clitest.InStore(t, dir, "restore", archivedBucket, "--claim")
	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Answers)
}

// The settings that an earlier version has saved in its bucket show its rules, and refuse a
// recovery with another setup.
func TestSavedSettingsOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	archive, _ := storeOf(t, "1764a646")
	dir := replacementOf(t, archive, false)
	require.Contains(t, clitest.InStore(t, dir, "bucket", "policy", archivedBucket), "name: releases")
	servertest.Edit(t, filepath.Join(dir, "registry.yml"), "setup: fixture", "setup: another")
	require.Contains(t, clitest.RunIn(t, dir, "restore", archivedBucket, "--claim").ErrOut, otherSetup)
}

// An older snapshot in such a bucket restores too.
func TestOlderSnapshotOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	archive, want := storeOf(t, "d4bd9191")
	dir := replacementOf(t, archive, false)
	clitest.InStore(t, dir, "restore", archivedBucket, "--drill", "--snapshot", want.Backup.Earlier)
	address, stop := serveStore(t, dir)
	defer stop()
	requireAnswers(t, address, want.Backup.Purged)
}

// historyDigests returns the digests that a tag has had. It drops repetitions, because a restore
// may set the tag once more.
func historyDigests(t *testing.T, history string) (digests []struct{ Digest string }) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(history), &digests))
	require.NotEmpty(t, digests)
	return slices.Compact(digests)
}
