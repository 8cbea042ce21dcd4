package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/archivetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// storeContents describes an archived store that an earlier version filled. It holds the responses
// that the earlier version gave for the store. See testdata/stores.
type storeContents struct {
	Answers   []storeAnswer
	Deleted   []storeAnswer
	Undelete  string
	Histories map[string]json.RawMessage
	Upload    struct {
		Repository, Location, Rest, Digest string
		Stored                             int
	}
	Tokens  []struct{ Secret, Allowed, Forbidden string }
	Follow  *followCounts
	Revoked string
	Pages   []storePage
	Backup  *storeBackup
	// BackedUpPages are pages that a restored registry shows too.
	BackedUpPages []storePage `json:"backed_up_pages"`
	Decisions     *storeDecisions
	Cleanup       *struct {
		Repository, Cleanup string
		Deleted             []storeAnswer
	}
	Untagged  map[digest.Digest]time.Time
	Healed    digest.Digest
	Accounts  *storeAccounts
	Teams     *storeTeams
	Damage    struct{ Record, List string }
	Pulls     map[string]int
	DownSince time.Time `json:"down_since"`
	Archived  time.Time

	IssuerUsers []storeIssuerUser `json:"issuer_users"`
	Truncation  struct{ Path, Earlier string }
	Promotion   struct{ From, Until time.Time }
	Return      struct{ From, Until time.Time }

	OriginalPush *struct{ From, Until time.Time } `json:"original_push"`
	Trail        []storeSearch
	Withheld     []storeAnswer
	Pinned       digest.Digest
	Remembered   string
	Blocks       *storeBlocks
	DigestTagged digest.Digest `json:"digest_tagged"`
	Queued       map[string][]string
	Unreported   string
	SignIns      []storeSignIn `json:"sign_ins"`
}

// followCounts holds the numbers that "follow status" reports for a source.
type followCounts struct{ Repositories, Tags, Paused, Held, Promoted int }

type storeAnswer struct {
	Path, Type, Digest, SHA256, Body string
	Size                             int
}

// storeOf unpacks the registry directory written by the given commit. If the registry has a
// bucket, storeOf also starts an S3 server with its objects.
func storeOf(t *testing.T, commit string) (dir string, contents storeContents) {
	t.Helper()
	from := filepath.Join("..", "..", "testdata", "stores", commit)
	contents = registrytest.Decode[storeContents](t, filetest.Read(t, from+".json"))
	require.NotEmpty(t, contents.Answers)
	dir, modified := archivetest.Unpack(t, from+".tar.gz")
	for name, archived := range modified {
		file := filepath.Join(dir, filepath.FromSlash(name))
		// The import compares the times of a volume's files, and ea152088 dated a loss by its file.
		if strings.HasPrefix(name, "volume/") || filepath.Base(file) == "losses" {
			require.NoError(t, os.Chtimes(file, archived, archived))
		}
		// Make the paths in the configuration absolute, because commands run in another directory.
		if filepath.Base(file) == "registry.yml" {
			text := regexp.MustCompile(`(embedded|path|secret|credentials|jwks): `).ReplaceAllString(filetest.Read(t, file), "${0}"+filepath.Dir(file)+"/")
			filetest.Write(t, file, strings.Replace(text, "embedded: ", "reviewwindow: "+distantWindow()+", embedded: ", 1))
		}
	}
	if contents.Backup != nil {
		contents.Backup.serve(t, dir)
	}
	return dir, contents
}

// distantWindow returns a window for garbage collection that begins in about twelve hours. It keeps
// a registry from collecting the deleted images of an archived store while a slow test still needs
// them.
func distantWindow() string {
	from := time.Now().Add(12 * time.Hour)
	return from.Format("15:04-") + from.Add(2*time.Hour).Format("15:04")
}

// serveStore runs "serve" in a directory, and returns the registry's address and a function that
// stops the registry.
func serveStore(t *testing.T, dir string, env ...string) (address string, stop func()) {
	t.Helper()
	exe, err := os.Executable()
	require.NoError(t, err)
	return serveStoreWith(t, exe, dir, env...)
}

// serveStoreWith is like serveStore, but runs the test binary by the given path.
func serveStoreWith(t *testing.T, exe, dir string, env ...string) (address string, stop func()) {
	t.Helper()
	ctx, kill := context.WithCancel(t.Context())
	t.Cleanup(kill)
	cmd := exec.CommandContext(ctx, exe, "serve", "--config", "registry.yml")
	cmd.Dir = dir
	cmd.Env = append(clitest.Environment(dir), env...)
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	// Only the start and the stop have a deadline, because the test in between can take much longer
	// under the race detector.
	deadline := time.AfterFunc(clitest.StoreTimeout, kill)
	defer deadline.Stop()
	here := regexp.MustCompile(`push to +(localhost:\d+),`)
	for lines := bufio.NewScanner(out); address == "" && lines.Scan(); {
		if m := here.FindStringSubmatch(lines.Text()); m != nil {
			address = "http://" + m[1]
		}
	}
	if address == "" {
		_ = cmd.Wait()
		require.Fail(t, "the registry does not start", errOut.String())
	}
	return address, func() {
		deadline.Reset(clitest.StoreTimeout)
		defer deadline.Stop()
		require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
		require.NoError(t, cmd.Wait(), errOut.String())
	}
}

// storeClient returns a client with the login that all archived stores have.
func storeClient(t *testing.T, address string) registrytest.Client {
	return registrytest.New(t, address).Via(&http.Client{Timeout: clitest.StoreTimeout}).As("anna", "secret")
}

// storeAdmin returns a client with the login of the administrator, which the later stores have.
func storeAdmin(t *testing.T, address string) registrytest.Client {
	return storeClient(t, address).As("boris", "secret")
}

// requireAnswers compares a registry's responses with the recorded ones.
func requireAnswers(t *testing.T, address string, answers []storeAnswer) {
	t.Helper()
	for _, want := range answers {
		resp := storeClient(t, address).Expect(http.StatusOK, http.MethodGet, want.Path, nil, "Accept", clitest.OciImage+", "+clitest.OciIndex)
		body := resp.Content
		isList := strings.Contains(want.Path, "/tags/list") || strings.Contains(want.Path, "/_catalog")
		if isList && !strings.HasSuffix(want.Body, "\n") { // 4b952b8a and earlier did not end the line.
			body = []byte(strings.TrimSuffix(string(body), "\n"))
		}
		got := storeAnswer{want.Path, resp.Header.Get("Content-Type"), resp.Header.Get("Docker-Content-Digest"), fmt.Sprintf("%x", sha256.Sum256(body)), "", len(body)}
		if want.Body != "" {
			got.Body = string(body)
		}
		require.Equal(t, want, got)
	}
}

// requireUpload completes the upload that was in progress when the store was archived.
func requireUpload(t *testing.T, address string, want storeContents) {
	t.Helper()
	u := want.Upload
	resp := storeClient(t, address).Expect(http.StatusNoContent, http.MethodGet, u.Location, nil)
	require.Equal(t, fmt.Sprintf("0-%d", u.Stored-1), resp.Header.Get("Range"))
	separator := "?"
	if strings.Contains(u.Location, "?") {
		separator = "&"
	}
	storeClient(t, address).Expect(http.StatusCreated, http.MethodPut, u.Location+separator+"digest="+u.Digest, []byte(u.Rest), "Content-Type", "application/octet-stream")
	body := storeClient(t, address).Do(http.MethodGet, "/v2/"+u.Repository+"/blobs/"+u.Digest, nil).Content
	require.Equal(t, u.Digest, fmt.Sprintf("sha256:%x", sha256.Sum256(body)))
}

// Stores that were written by commit ee2d9e7 or later open with all their data, which
// testdata/stores/README.md lists.
func TestStoreOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	commits := []string{"ee2d9e7", "d687163", "fa26b40", "b4c51f11", "d4bd9191", "eddac052", "4b952b8a", "01183edb", "3e130906", "a5db688d", "ea152088", "b70114d6", "8aadaea9", "d3e2b8b0", "d54f2d3a", "04080636", "1764a646"}
	newest := commits[len(commits)-2:]
	for _, commit := range commits {
		t.Run(commit, func(t *testing.T) {
			if !slices.Contains(newest, commit) {
				longtest.Skip(t)
			}
			t.Parallel()
			dir, want := storeOf(t, commit)
			testEarlierStore(t, dir, filepath.Join(dir, "source"), want)
		})
	}
}

// A volume that an earlier compat image has imported keeps the changes that followed the import.
func TestVolumeOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, commit := range []string{"01183edb", "3e130906", "a5db688d", "ea152088", "b70114d6"} {
		t.Run(commit, func(t *testing.T) { testEarlierVolume(t, commit) })
	}
}

func testEarlierVolume(t *testing.T, commit string) {
	dir, want := storeOf(t, commit+"-volume")
	exe, err := os.Executable()
	require.NoError(t, err)
	link := filepath.Join(dir, "registry")
	require.NoError(t, os.Symlink(exe, link))
	address, stop := serveStoreWith(t, link, dir)
	defer stop()
	require.Eventually(t, func() bool {
		return storeClient(t, address).Do(http.MethodGet, "/readyz", nil).StatusCode == http.StatusOK
	}, clitest.StoreTimeout, 50*time.Millisecond)
	// The recorded pages showed when the manifest was imported. The tag was set just afterwards.
	for _, page := range want.Pages {
		listing := storeClient(t, address).Do(http.MethodGet, "/ui/commands/ls?within="+path.Base(page.Path), nil).Content
		tags := registrytest.Decode[struct{ Tags []struct{ Set time.Time } }](t, string(listing)).Tags
		require.Len(t, tags, 1, "%s", listing)
		imported, err := time.Parse(time.RFC3339, page.Fields["pushed"].(string))
		require.NoError(t, err)
		require.WithinRange(t, tags[0].Set, imported, imported.Add(time.Second), page.Path)
	}
	requireAnswers(t, address, want.Answers)
	requireMissing(t, address, want.Deleted)
}

// archivedClusters lists the commits that have written a cluster's archive, oldest first.
var archivedClusters = []string{
	"fa26b40", "b4c51f11", "d4bd9191", "eddac052", "4b952b8a", "01183edb", "3e130906", "a5db688d",
	"ea152088", "b70114d6", "8aadaea9", "d3e2b8b0", "d54f2d3a", "04080636", "1764a646",
}

// forEachArchivedCluster runs a test on the unpacked directory of each commit's cluster.
func forEachArchivedCluster(t *testing.T, commits []string, test func(t *testing.T, dir string, want storeContents)) {
	for _, commit := range commits {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			dir, want := storeOf(t, commit+"-cluster")
			test(t, dir, want)
		})
	}
}

// One member of an archived cluster has all data, although the data was pushed through another
// member, and serves it after "cluster recover".
func TestRecoverMemberOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	forEachArchivedCluster(t, archivedClusters, testRecoverEarlierMember)
}

func testRecoverEarlierMember(t *testing.T, dir string, want storeContents) {
	source := filepath.Join(dir, "source")
	dir = filepath.Join(dir, "reg2")

	address := porttest.Address(t)
	moveMember(t, dir, address, []string{address})

	clitest.InStore(t, dir, "cluster", "recover")
	testEarlierStore(t, dir, source, want)
}

// An archived cluster starts again in different directories and with different addresses. A sample
// starts only the newest ones, because TestRecoverMemberOfEarlierVersion opens every archive.
func TestClusterOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	count := longtest.Repetitions(2, len(archivedClusters))
	forEachArchivedCluster(t, archivedClusters[len(archivedClusters)-count:], testEarlierCluster)
}

func testEarlierCluster(t *testing.T, dir string, want storeContents) {
	addresses := clitest.UnusedAddresses(t, 3)
	for i, address := range addresses {
		moveMember(t, filepath.Join(dir, fmt.Sprint("reg", i+1)), address, addresses)
	}
	receiver := startHookReceiver(t)
	var registries []string
	for i := range addresses {
		address, stop := serveStore(t, filepath.Join(dir, fmt.Sprint("reg", i+1)), receiver.variable)
		defer stop()
		registries = append(registries, address)
	}
	require.Eventually(t, func() bool {
		r := clitest.RunIn(t, filepath.Join(dir, "reg3"), "cluster", "status")
		return strings.Contains(r.Out, "Any one machine can fail") && !slices.ContainsFunc(addresses, func(a string) bool { return !strings.Contains(r.Out, a) })
	}, clitest.StoreTimeout, 200*time.Millisecond)
	requirePages(t, registries[2], slices.Concat(want.Pages, want.BackedUpPages))
	requirePullCounts(t, filepath.Join(dir, "reg3"), want)
	requireAccounts(t, filepath.Join(dir, "reg3"), registries[2], want)
	requireTeams(t, filepath.Join(dir, "reg3"), registries[2], want)
	for _, address := range registries {
		requireAnswers(t, address, want.Answers)
		requireTrail(t, address, want)
	}
	requireImportedRank(t, filepath.Join(dir, "reg3"), want)
	requireBlocks(t, filepath.Join(dir, "reg3"), registries[2], want)
	requireDigestTag(t, filepath.Join(dir, "reg3"), want)
	requireTeamRules(t, registries[2], want)
	receiver.requireTestEvent(t, registries[2], want)
	if want.Decisions != nil {
		want.Decisions.requireExceptions(t, filepath.Join(dir, "reg3"), registries[2])
		want.Decisions.requireDismissal(t, filepath.Join(dir, "reg3"))
	}
	if want.Backup != nil {
		requireBackupContinues(t, filepath.Join(dir, "reg3"), registries[2], want)
	}
	requireUpload(t, registries[1], want) // last, because its blob can cause another eviction
	clitest.InStore(t, filepath.Join(dir, "reg3"), "fsck", "--digests")
}

// testEarlierStore serves the unpacked store in dir, and compares it with its recorded contents. If
// the store follows another registry, that registry is served from sourceDir.
func testEarlierStore(t *testing.T, dir, sourceDir string, want storeContents) {
	run := func(args ...string) string { return clitest.InStore(t, dir, args...) }
	var source string
	if want.Follow != nil {
		var stopSource func()
		source, stopSource = serveStore(t, sourceDir)
		defer stopSource()
		file := filepath.Join(dir, "registry.yml")
		servertest.Edit(t, file, `"http://127.0.0.1:2"`, source)
	}
	receiver := startHookReceiver(t)
	address, stop := serveStore(t, dir, receiver.variable)
	requirePages(t, address, slices.Concat(want.Pages, want.BackedUpPages)) // first, because pulls change the pages
	requirePullCounts(t, dir, want)
	requireAnswers(t, address, want.Answers)
	require.NotEmpty(t, want.Histories)
	for tag, history := range want.Histories {
		require.JSONEq(t, string(history), run("history", "--json", tag), tag)
	}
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
		want.Decisions.requireDismissal(t, dir)
	}

	resp := storeClient(t, address).Do(http.MethodPut, "/v2/team/app/manifests/v1", registrytest.Index().Content, "Content-Type", clitest.OciIndex)
	require.Equal(t, http.StatusForbidden, resp.StatusCode, "the tag is immutable: %s", resp.Content)

	run("undelete", want.Undelete) // works at any age, because garbage collection has not run on this store
	requireAnswers(t, address, want.Deleted)
	if c := want.Cleanup; c != nil {
		request := fmt.Sprintf(`{"repository": %q, "cleanup": %q}`, c.Repository, c.Cleanup)
		storeClient(t, address).Expect(http.StatusOK, http.MethodPost, "/ui/untagged/restore", []byte(request), "Content-Type", "application/json")
		requireAnswers(t, address, c.Deleted)
	}

	if want.Follow != nil {
		requireFollowing(t, dir, address, source, want)
	}

	if want.Backup != nil {
		requireBackupContinues(t, dir, address, want)
	}

	requireUpload(t, address, want) // last, because its blob can cause another eviction

	run("fsck", "--digests", "--offline")
	stop()
}

// requireTokens checks that each token has its recorded permissions.
func requireTokens(t *testing.T, address string, want storeContents) {
	t.Helper()
	for _, token := range want.Tokens {
		registrytest.New(t, address).As("anna", token.Secret).Expect(http.StatusOK, http.MethodGet, token.Allowed, nil, "Accept", clitest.OciImage+", "+clitest.OciIndex)
		resp := registrytest.New(t, address).As("anna", token.Secret).Do(http.MethodGet, token.Forbidden, nil, "Accept", clitest.OciImage+", "+clitest.OciIndex)
		require.Contains(t, []int{http.StatusUnauthorized, http.StatusForbidden}, resp.StatusCode, "%s", resp.Content)
	}
	if want.Revoked != "" {
		registrytest.New(t, address).As("anna", want.Revoked).Expect(http.StatusUnauthorized, http.MethodGet, "/v2/", nil)
	}
}

// requirePullCounts reads the counts as of the time of the archive, because pages omit old days.
func requirePullCounts(t *testing.T, dir string, want storeContents) {
	t.Helper()
	if want.Pulls == nil {
		return
	}
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	store.DB().Options().Now = func() time.Time { return want.Archived }
	days, err := pullcounts.New(store).Read(t.Context(), "library/hello")
	require.NoError(t, err)
	for date, pulls := range want.Pulls {
		require.Contains(t, days, pullcounts.Day{Date: date, Pulls: pulls})
	}
}

// storePage holds recorded fields of a JSON page.
type storePage struct {
	Path   string
	Fields map[string]any
}

// requirePages compares pages with the recorded ones. It waits for the search index.
func requirePages(t *testing.T, address string, pages []storePage) {
	t.Helper()
	for _, want := range pages {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			body := storeClient(t, address).Do(http.MethodGet, want.Path, nil).Content
			var got any
			require.NoError(c, json.Unmarshal(body, &got), "%s", body)
			require.Equal(c, want.Fields, withoutNewFields(got, want.Fields), want.Path)
		}, clitest.StoreTimeout, 50*time.Millisecond)
	}
}

// withoutNewFields removes from the JSON value all fields that do not occur in recorded, and
// returns value.
func withoutNewFields(value, recorded any) any {
	switch value := value.(type) {
	case map[string]any:
		fields, _ := recorded.(map[string]any)
		for name := range value {
			if field, ok := fields[name]; ok {
				withoutNewFields(value[name], field)
			} else {
				delete(value, name)
			}
		}
	case []any:
		items, _ := recorded.([]any)
		for i := range min(len(value), len(items)) {
			withoutNewFields(value[i], items[i])
		}
	}
	return value
}

// requireFollowing checks that an archived follower continues where it stopped. It copies a new
// tag, keeps its paused tag, and accepts pushes only in the promoted repository.
func requireFollowing(t *testing.T, dir, follower, source string, want storeContents) {
	t.Helper()
	if want.Unreported != "" {
		store, closeStore := openArchivedStore(t, dir)
		tag, err := store.DB().ReadTag(t.Context(), "hq/shop/app", want.Unreported)
		closeStore()
		require.NoError(t, err)
		require.True(t, tag.Unreported)
	}
	manifest := storeClient(t, source).Do(http.MethodGet, "/v2/shop/app/manifests/copied", nil, "Accept", clitest.OciImage).Content
	storeClient(t, source).Expect(http.StatusCreated, http.MethodPut, "/v2/shop/app/manifests/new", manifest, "Content-Type", clitest.OciImage)
	counts := *want.Follow
	counts.Tags++
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		var status struct{ Sources []followCounts }
		require.NoError(c, json.Unmarshal([]byte(clitest.RunIn(t, dir, "follow", "status", "--json").Out), &status))
		require.Equal(c, []followCounts{counts}, status.Sources)
	}, clitest.StoreTimeout, 300*time.Millisecond)
	copied := storeClient(t, follower).Do(http.MethodGet, "/v2/hq/shop/app/manifests/new", nil, "Accept", clitest.OciImage).Content
	require.Equal(t, manifest, copied)
	requireAnswers(t, follower, slices.DeleteFunc(slices.Clone(want.Answers), func(a storeAnswer) bool {
		return !strings.HasPrefix(a.Path, "/v2/hq/") || strings.HasSuffix(a.Path, "/tags/list")
	}))

	resp := storeClient(t, follower).Do(http.MethodPost, "/v2/hq/shop/app/blobs/uploads/", nil)
	require.Contains(t, []int{http.StatusForbidden, http.StatusMethodNotAllowed}, resp.StatusCode, "%s", resp.Content)
	storeClient(t, follower).Expect(http.StatusAccepted, http.MethodPost, "/v2/hq/shop/promoted/blobs/uploads/", nil)
}

// An old store keeps its images when it is opened years later, after all grace periods have
// expired.
func TestStoreOfEarlierVersionAfterYears(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "ee2d9e7")
	file := filepath.Join(dir, "registry.yml")
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	short := regexp.MustCompile(`(?m)^ *maintenance: .*\n`).ReplaceAll(text, nil)
	require.NotEqual(t, text, short)
	require.NoError(t, os.WriteFile(file, short, 0o600))
	clitest.InStore(t, dir, "garbage-collect")
	address, stop := serveStore(t, dir)
	deleted, _, _ := strings.Cut(want.Undelete, "@")
	requireAnswers(t, address, withoutRepository(t, want.Answers, deleted))
	stop()
}

// withoutRepository returns the responses expected after all images of a repository have expired
// and the repository is no longer in the catalog.
func withoutRepository(t *testing.T, answers []storeAnswer, repository string) []storeAnswer {
	t.Helper()
	answers = slices.Clone(answers)
	i := slices.IndexFunc(answers, func(a storeAnswer) bool { return a.Path == "/v2/_catalog" })
	require.GreaterOrEqual(t, i, 0)
	a := &answers[i]
	body := strings.Replace(a.Body, `"`+repository+`",`, "", 1)
	require.NotEqual(t, a.Body, body)
	a.Body, a.Size, a.SHA256 = body, len(body), fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
	return answers
}

// A store that commit af6ed6b wrote uses the layout of CNCF Distribution. The first start converts
// it in place, keeping all data, including an unfinished upload.
func TestStoreOfDistribution(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "af6ed6b")
	for i := range want.Answers {
		if a := &want.Answers[i]; strings.HasSuffix(a.Body, "\n") { // Distribution ended JSON lists with a newline
			a.Body = strings.TrimSpace(a.Body)
			a.Size, a.SHA256 = len(a.Body), fmt.Sprintf("%x", sha256.Sum256([]byte(a.Body)))
		}
	}
	address, stop := serveStore(t, dir)
	requireAnswers(t, address, want.Answers)
	requireUpload(t, address, want)
	stop()
	run := func(args ...string) string { return clitest.InStore(t, dir, args...) }
	var history []struct{ Digest string }
	require.NoError(t, json.Unmarshal([]byte(run("history", "--json", "library/hello:latest")), &history))
	require.Len(t, history, 3)
	require.Contains(t, run("fsck", "--digests", "--offline"), "nothing found")
	require.Contains(t, run("garbage-collect", "--now"), "removed")
	address, stop = serveStore(t, dir)
	requireAnswers(t, address, want.Answers)
	stop()
}

// The "import" command also converts the store, after warning that the conversion is irreversible.
func TestImportConverts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "af6ed6b")
	var plan, done upgrade.Report
	require.NoError(t, json.Unmarshal([]byte(clitest.InStore(t, dir, "import", "--dry-run", "--json", "--quiet")), &plan))
	require.Equal(t, upgrade.Counts{Repositories: 4, Manifests: 11, Tags: 5, Blobs: 15, Uploads: 1}, plan.Counts)
	require.Empty(t, plan.Problems)
	cmd := clitest.Program(t, nil, "import", "data", "--report", "report.json", "--config", "registry.yml")
	cmd.Dir = dir
	said, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", said)
	warned, converted := bytes.Index(said, []byte("copy "+filepath.Join(dir, "data")+" first")), bytes.Index(said, []byte("converted 4 repositories"))
	require.True(t, 0 <= warned && warned < converted, "%s", said)
	report, err := os.ReadFile(filepath.Join(dir, "report.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(report, &done))
	require.Equal(t, plan.Counts, done.Counts)
	require.Contains(t, clitest.InStore(t, dir, "import"), "nothing to convert")
	address, stop := serveStore(t, dir)
	for _, a := range want.Answers {
		storeClient(t, address).Expect(http.StatusOK, http.MethodGet, a.Path, nil, "Accept", clitest.OciImage+", "+clitest.OciIndex)
	}
	stop()
}

// moveMember changes the addresses of an archived member, whose ports may be in use here.
func moveMember(t *testing.T, dir, address string, cluster []string) {
	file := filepath.Join(dir, "registry.yml")
	old := regexp.MustCompile(`cluster: \[.*\], clusterlisten: "[^"]*"`).FindString(filetest.Read(t, file))
	servertest.Edit(t, file, old, fmt.Sprintf(`cluster: ["%s"], clusterlisten: %q`, strings.Join(cluster, `", "`), address))
}
