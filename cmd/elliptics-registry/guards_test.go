package main

import (
	"context"
	"encoding/json"
	"html"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1/v1test"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

// A guard keeps an operation from doing harm that its user may not expect.
type guard struct {
	name string
	// says is a part of the refusal. If it is "", the operation succeeds without the harm.
	says string
	// stage creates the danger in a running registry, and returns a check for the harm.
	stage func(s *guardSite) (isHarmed func() bool)
	// entries lists every way to cause the harm.
	entries []guardEntry
}

// A guardEntry holds two operations in the notation of guardSite.try.
type guardEntry struct {
	attempt string
	// consented, unless it is "", must succeed and do the harm, which also tests the check.
	consented string
}

// withConsent returns an entry whose operation does the harm once a suffix is added.
func withConsent(attempt, suffix string) guardEntry { return guardEntry{attempt, attempt + suffix} }

var guards = []guard{
	{"a purge succeeds although a platform has a tag", "it has the tag amd64", stageTaggedPlatform, []guardEntry{
		{attempt: "purge --config CONFIG --yes app@INDEX"},
		{attempt: "purge --config CONFIG --yes --backups app@INDEX"},
		{attempt: "purge --config CONFIG --dry-run app@INDEX"},
	}},
	{"a purge succeeds although another repository has a copy", "other@sha256:", stageCopiedIndex, []guardEntry{
		{attempt: "purge --config CONFIG --yes app@INDEX"},
		{attempt: "purge --config CONFIG --yes --backups app@INDEX"},
	}},
	{"copies displace the destination's releases", `the retention rule "releases" may delete`, stageReleases, []guardEntry{
		withConsent("copy URL old prod/app", " --yes"),
		withConsent("page /ui/copy?repository=old&tag=v1,v2 destination=prod/app", " confirm=yes"),
	}},
	{"copies fill a budget that other repositories share", `the retention rule "budget" may delete`, stageBudget, []guardEntry{
		withConsent("copy URL old ci/archive", " --yes"),
		withConsent("page /ui/copy?repository=old&tag=v1,v2 destination=ci/archive", " confirm=yes"),
	}},
	{"a removal takes a running image", "is running", stageRunning, []guardEntry{
		withConsent("rm URL app:idle app:1", " --yes"),
		withConsent("rm --config CONFIG app:idle app:1 app:alias", " --yes"),
		withConsent("rm --config CONFIG app:idle app@RUNNING", " --yes"),
		withConsent("repository rm URL app", " --yes"),
		withConsent("repository rm --config CONFIG app", " --yes"),
		withConsent("JSON /ui/commands/rm?image=app:1", "&yes=true"),
		withConsent("JSON /ui/commands/repository-rm?repository=app", "&yes=true"),
		withConsent("JSON /ui/delete?repository=app&untag=1", "&yes=true"),
		withConsent("form /ui/delete?repository=app&tag=idle&tag=1", "&yes=true"),
		{"page /ui/delete?repository=app&tag=1 yes=false", "page /ui/delete?repository=app&tag=1"},
	}},
	{"a cleanup takes an image that runs under another host", "", stageOtherHost, []guardEntry{
		{attempt: "rm URL app --untagged --yes"},
	}},
	{"an undelete rolls back a tag that a push has restored", "undelete app:stable@sha256:", stageRepeatedPush, []guardEntry{
		withConsent("undelete URL app:stable", "@OLD"),
		withConsent("undelete --config CONFIG app:stable", "@OLD"),
	}},
	{"an import from docker-registry stores a blocked image", "INC-17", stageBlockedV1, []guardEntry{
		{attempt: "import-v1 --config CONFIG"},
	}},
	{"a new account inherits a home", "add --adopt", stageHome, []guardEntry{
		withConsent("user invite URL bob", " --adopt"),
		withConsent("user invite URL deleted", " --adopt"),
		withConsent("JSON /ui/accounts/invite?name=bob", "&adopt=true"),
		withConsent("form /ui/accounts/invite?name=bob", "&adopt=true"),
	}},
	{"an import publishes a private repository", "add --yes", stagePrivateV1, []guardEntry{
		withConsent("import-v1 --config CONFIG", " --yes"),
		withConsent("import-v1 --config CONFIG team/app:1", " --yes"),
	}},
	{"others can read an export", "", stageOpenDirectory, []guardEntry{
		{attempt: "export --config CONFIG backup"},
		{attempt: "export --config CONFIG backup --snapshot"},
		{attempt: "export --config CONFIG backup/all.tar"},
	}},
	{"a leftover directory takes a command", "./registry-data, or http", stageLeftover, []guardEntry{
		withConsent("rm app:1", " --data registry-data"),
		withConsent("repository rm app", " --data registry-data"),
		withConsent("undelete app:1", " --data registry-data"),
		withConsent("block add app:1 --reason test", " --data registry-data"),
		{attempt: "block rm app:1"},
		{attempt: "token create --for robot:ci"},
		{attempt: "user rm root"},
		{attempt: "mirror block alpine"},
		{attempt: "mirror pull alpine"},
	}},
	{"a second undelete moves the tag again", "undelete app:stable@sha256:", stageRestoredTag, []guardEntry{
		withConsent("undelete URL app:stable", "@OLD"),
		withConsent("undelete --config CONFIG app:stable", "@OLD"),
		{attempt: "JSON /ui/commands/undelete?image=app:stable"},
	}},
	{"a new file from init takes a backup over", otherSetup, stageNewSetup, []guardEntry{
		{attempt: "serve --config SECOND"},
		{attempt: "serve --config SECOND --restore"},
		{attempt: "check-config --connect SECOND"},
		{claimBackup + " --config SECOND", claimBackup + " --config EDITED"},
		{"bucket claim --config DRILL", "bucket claim --config PROMOTED"},
	}},
	{"a recovery from a mistyped prefix starts empty", "check the prefix", stageMistypedPrefix, []guardEntry{
		{attempt: "serve --config SECOND --restore"},
		{attempt: "serve --config SECOND --restore --bucket s3://images/producton"},
		{attempt: "restore s3://images/producton --claim --config SECOND"},
	}},
	{"a new team is open to every login", "push or delete in", stageOverridingRule, []guardEntry{
		{attempt: "team create URL shop"},
		{attempt: "team create URL shop --adopt"},
		{attempt: "team apply URL TEAMS"},
		{attempt: "team apply URL TEAMS --dry-run"},
		{attempt: "JSON /ui/teams/create?team=shop"},
		{attempt: "form /ui/teams/create?team=shop"},
		{attempt: "check-config CONFIG"},
	}},
	{"an enforced rule only reports in the cache", "would only report there", stageUnenforcedRule, []guardEntry{
		{attempt: "serve --config SECOND"},
		{attempt: "check-config SECOND"},
	}},
	{"damaged protections allow a deletion", "its checksum does not match", stageDamagedProtections, []guardEntry{
		{"rm --data STORE app:v1", "rm --config CONFIG app:v1"},
		{"repository rm --data STORE app", "repository rm --config CONFIG app"},
		{attempt: "garbage-collect --data STORE --now"},
	}},
	{"a check misses a team that the file omits", "the file omits 1 team: shadow", stageOmittedTeam, []guardEntry{
		{attempt: "team apply URL TEAMS --all-teams --check"},
		{attempt: "team apply URL TEAMS --all-teams --dry-run"},
		{attempt: "team apply URL TEAMS --all-teams"},
	}},
}

func TestGuards(t *testing.T) {
	longtest.Skip(t)
	for _, g := range guards {
		for _, entry := range g.entries {
			t.Run(g.name+"/"+entry.attempt, func(t *testing.T) {
				s := newGuardSite(t)
				isHarmed := g.stage(s)
				succeeded, said := s.try(entry.attempt)
				require.Equal(t, g.says == "", succeeded, said)
				require.Contains(t, said, g.says)
				require.False(t, isHarmed())
				if entry.consented != "" {
					succeeded, said = s.try(entry.consented)
					require.True(t, succeeded, said)
					require.True(t, isHarmed())
				}
			})
		}
	}
}

// guardSite is a running registry with a bucket, whose administrator root has logged in. The
// working directory is empty.
type guardSite struct {
	*clitest.WorldSite
	fake   *s3test.Server
	pusher *clitest.Pusher
	root   registrytest.Client
	// placeholders holds pairs of a word in operations, and its replacement.
	placeholders []string
}

func newGuardSite(t *testing.T) *guardSite {
	s := &guardSite{fake: s3test.NewServer(t)}
	s.WorldSite = clitest.NewAuditedSite(t, s.fake, []string{"root"}, `auth: {htpasswd: {realm: test, path: USERS}, accounts: {}}
policy:
  access:
    - {name: home, repositories: ["home/{user}/**"], push: [users]}
    - {name: operators, repositories: ["**"], push: [root], delete: [root], admin: [root], report: [root]}
  retention:
    - {name: releases, repositories: ["prod/**"], tags: ["v*"], newest: 2}
    - {name: budget, repositories: ["ci/**"], tags: ["*"], bytes: 1GiB}
`)
	s.Configure("storage: {", "storage: {delete: {enabled: true}, ")
	s.pusher = s.Serve()
	s.root = s.As("root")
	s.placeholders = []string{"URL", s.Base, "CONFIG", s.File()}
	s.Write("config.json", clitest.DockerConfig(s.Base, "root:"+clitest.WorldPassword))
	t.Setenv("DOCKER_CONFIG", s.Dir)
	t.Chdir(t.TempDir())
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	return s
}

// try runs an operation as root, and returns whether it has succeeded, and what it has said:
//
//	JSON PATH?FIELDS     posts the fields as JSON
//	form PATH?FIELDS     posts them as a form
//	page PATH FIELD...   submits a page's form; a question is a refusal without confirm=yes
//	anything else        is a command line
func (s *guardSite) try(operation string) (succeeded bool, said string) {
	words := strings.Fields(strings.NewReplacer(s.placeholders...).Replace(operation))
	path, query, _ := strings.Cut(words[1], "?")
	var r registrytest.Response
	switch words[0] {
	case "JSON":
		r = s.root.Do(http.MethodPost, path, s.asJSON(query), "Content-Type", "application/json")
	case "form":
		r = s.postForm(path, query)
	case "page":
		r = s.submit(s.root.Do(http.MethodGet, words[1], nil, "Accept", "text/html"), path, words[2:]...)
		isQuestion := strings.Contains(r.Text(), "?</h1>")
		if isQuestion && words[len(words)-1] != "confirm=yes" {
			return false, html.UnescapeString(r.Text())
		}
		if isQuestion {
			r = s.submit(r, path)
		}
	default:
		result := clitest.Run(s.T, words...)
		return result.Status == 0, result.Text()
	}
	return r.StatusCode < http.StatusBadRequest, html.UnescapeString(r.Text())
}

func (s *guardSite) asJSON(query string) []byte {
	fields := make(map[string]any)
	for field := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(field, "=")
		fields[name] = value
		if value == "true" {
			fields[name] = true
		}
	}
	body, err := json.Marshal(fields)
	require.NoError(s.T, err)
	return body
}

func (s *guardSite) postForm(path, query string) registrytest.Response {
	return s.root.Do(http.MethodPost, path, []byte(query), "Content-Type", "application/x-www-form-urlencoded", "Accept", "text/html")
}

var prefilledField = regexp.MustCompile(`type="(?:hidden|checkbox)" name="(\w+)" value="([^"]*)"`)

// submit posts a page's form for a path, with the given fields as NAME=VALUE.
func (s *guardSite) submit(page registrytest.Response, path string, fields ...string) registrytest.Response {
	_, text, found := strings.Cut(page.Text(), `action="`+path+`"`)
	require.True(s.T, found, page.Text())
	text, _, _ = strings.Cut(text, "</form>")
	form := url.Values{}
	for _, field := range prefilledField.FindAllStringSubmatch(text, -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	for _, field := range fields {
		if name, value, _ := strings.Cut(field, "="); name != "confirm" {
			form.Set(name, value)
		}
	}
	return s.postForm(path, form.Encode())
}

// digestOf returns the digest that a tag points to, or "".
func (s *guardSite) digestOf(repository, tag string) string {
	return s.root.Do(http.MethodHead, "/v2/"+repository+"/manifests/"+tag, nil, "Accept", "*/*").Header.Get("Docker-Content-Digest")
}

// stageIndex pushes an index, and returns a check for the loss of its platform in a repository.
func (s *guardSite) stageIndex(platform registrytest.Manifest, keeper string) func() bool {
	index := s.root.Push("app", registrytest.Index(platform), "1")
	s.placeholders = append(s.placeholders, "INDEX", string(index.Digest))
	s.Run(0, "bucket sync")
	return func() bool { return s.root.TryPull(keeper, "amd64", platform) != nil }
}

func stageTaggedPlatform(s *guardSite) func() bool {
	return s.stageIndex(s.root.Push("app", registrytest.Image("a password"), "amd64"), "app")
}

func stageCopiedIndex(s *guardSite) func() bool {
	return s.stageIndex(s.root.Push("other", registrytest.Image("a password"), "amd64"), "other")
}

func stageReleases(s *guardSite) func() bool {
	s.root.Push("old", registrytest.Image("1"), "v1")
	s.root.Push("old", registrytest.Image("2"), "v2")
	s.root.Push("prod/app", registrytest.Image("9"), "v9")
	return func() bool { return s.digestOf("prod/app", "v1") != "" }
}

func stageBudget(s *guardSite) func() bool {
	stageReleases(s)
	return func() bool { return s.digestOf("ci/archive", "v1") != "" }
}

func (s *guardSite) report(images ...string) {
	clitest.MustRun(s.T, "running", "report", s.Base, "production", "--host", "registry.test", "--file", s.Write("report", strings.Join(images, "\n")))
}

// A refused removal must also leave the images that do not run.
func stageRunning(s *guardSite) func() bool {
	image := s.root.Push("app", registrytest.Image("running"), "1", "alias")
	s.root.Push("app", registrytest.Image("idle"), "idle")
	s.report("registry.test/app:1")
	s.placeholders = append(s.placeholders, "RUNNING", string(image.Digest))
	return func() bool { return s.digestOf("app", "1") == "" || s.digestOf("app", "idle") == "" }
}

func stageOtherHost(s *guardSite) func() bool {
	deployed := s.root.Push("app", registrytest.Image("deployed"), "latest")
	s.root.Push("app", registrytest.Image("next"), "latest")
	s.report("registry.internal/app@" + string(deployed.Digest))
	return func() bool { return s.digestOf("app", string(deployed.Digest)) == "" }
}

func stageRepeatedPush(s *guardSite) func() bool {
	old := s.root.Push("app", registrytest.Image("old"), "stable")
	s.root.Push("app", registrytest.Image("current"), "stable")
	s.Run(0, "rm app:stable")
	s.root.Push("app", registrytest.Image("current"), "stable")
	s.placeholders = append(s.placeholders, "OLD", string(old.Digest))
	return func() bool { return s.digestOf("app", "stable") == string(old.Digest) }
}

func stageBlockedV1(s *guardSite) func() bool {
	clitest.OnStore(s.T, filepath.Join(s.Dir, "data"), func(ctx context.Context, session *elliptics.Session) {
		v1test.Push(ctx, s.T, v1.New(session), "team/app", "1", &v1test.Image{Files: []v1test.File{{Name: "app", Body: "malicious"}}})
	})
	s.Run(0, "import-v1")
	s.Run(0, "block add team/app:1 --reason INC-17")
	s.Run(0, "rm team/app:1")
	return func() bool {
		_, err := s.pusher.Store.Tag(s.T.Context(), "team/app", "1")
		return err == nil
	}
}

func stageHome(s *guardSite) func() bool {
	s.pusher.Image("home/bob/private", "1", "bob", "a secret", nil)
	s.pusher.Delete("home/deleted/private", s.pusher.Image("home/deleted/private", "1", "deleted", "a secret", nil), "")
	return func() bool { return s.Run(0, "user list") != "root\n" }
}

func stagePrivateV1(s *guardSite) func() bool {
	clitest.OnStore(s.T, filepath.Join(s.Dir, "data"), func(ctx context.Context, session *elliptics.Session) {
		old := v1.New(session)
		v1test.Push(ctx, s.T, old, "team/app", "1", &v1test.Image{Files: []v1test.File{{Name: "app", Body: "private"}}})
		require.NoError(s.T, old.Put(ctx, "repositories/team/app/_private", nil))
	})
	return func() bool { return s.digestOf("team/app", "1") != "" }
}

func stageOpenDirectory(s *guardSite) func() bool {
	s.root.Push("team/app", registrytest.Image("private"), "1")
	require.NoError(s.T, os.Mkdir("backup", 0o700))
	require.NoError(s.T, os.Chmod("backup", 0o755))
	return func() (isOpen bool) {
		require.NoError(s.T, filepath.Walk("backup", func(name string, info fs.FileInfo, err error) error {
			require.NoError(s.T, err)
			if name == "backup" {
				require.EqualValues(s.T, 0o755, info.Mode().Perm())
			} else if info.Mode().Perm()&0o007 != 0 {
				isOpen = true
			}
			return nil
		}))
		return isOpen
	}
}

func stageLeftover(s *guardSite) func() bool {
	dir, _ := clitest.Stopped(s.T, func(p *clitest.Pusher) {
		p.Image("app", "1", "anna", "first", nil)
		p.Image("app", "1", "anna", "second", nil)
	})
	require.NoError(s.T, os.Rename(filepath.Join(dir, "data"), "registry-data"))
	filetest.Write(s.T, "config.yml", "name: another program\n")
	s.T.Setenv(target.URLVariable, s.Base)
	state := func() string {
		return clitest.Run(s.T, "ls", "--data", "registry-data", "app", "--json").Out + clitest.Run(s.T, "block", "list", "--data", "registry-data", "--json").Out
	}
	before := state()
	return func() bool { return state() != before }
}

func stageRestoredTag(s *guardSite) func() bool {
	old := s.root.Push("app", registrytest.Image("old"), "stable")
	s.root.Push("app", registrytest.Image("current"), "stable")
	s.placeholders = append(s.placeholders, "OLD", string(old.Digest))
	s.Run(0, "rm app:stable")
	s.Run(0, "undelete app:stable")
	return func() bool { return s.digestOf("app", "stable") == string(old.Digest) }
}
