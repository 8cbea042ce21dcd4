package main

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// newApprovingSite returns a stopped registry whose pull rule lets lead and robot:sec approve
// exceptions.
func newApprovingSite(t *testing.T, fake *s3test.Server) *clitest.WorldSite {
	return clitest.NewAuditedSite(t, fake, []string{"root", "lead", "ci", "node"}, `auth: {htpasswd: {realm: test, path: USERS}}
policy:
  access: [{name: all, repositories: ["**"], push: [ci], scan: [ci], pull: [node, lead, "robot:sec"], admin: [root]}]
  robots: [{name: security, robots: [sec], managers: [ci]}]
  pull: [{name: production, repositories: ["prod/**"], severity: critical, grace: 0d, mode: enforce, approvers: [lead, "robot:sec"]}]
`)
}

// pushVulnerable pushes and scans an image that has a critical vulnerability.
func pushVulnerable(s *clitest.WorldSite, tag, vulnerability string) v1.Descriptor {
	config := s.PutBlob(v1.MediaTypeImageConfig, []byte(`{"os":"linux"}`))
	image := s.PutManifest(tag, imagestest.Image(s.T, config, nil, s.PutBlob(v1.MediaTypeImageLayer, []byte(tag))))
	report := fmt.Appendf(nil, `{"report": {"scanner": "test", "packages": [], "findings": [{"id": %q, "severity": "critical", "package": "zlib", "fix": "2"}]}}`, vulnerability)
	s.Must(http.StatusOK, "ci", "POST", "/ui/scans/prod/app@"+string(image.Digest), "application/json", report)
	return image
}

// approveOn adds an exception in prod/app, and returns its ID.
func approveOn(s *clitest.WorldSite, target string) string {
	request := fmt.Appendf(nil, `{"rule": "production", "repository": "prod/app", "target": %q, "reason": "a test", "expires": "60d"}`, target)
	return registrytest.Decode[exceptions.Exception](s.T, s.Must(http.StatusOK, "lead", "POST", "/ui/exceptions/add", "application/json", request)).ID
}

func withdrawOn(s *clitest.WorldSite, id string) {
	s.Must(http.StatusOK, "root", "POST", "/ui/exceptions/withdraw", "application/json", fmt.Appendf(nil, `{"id": %q}`, id))
}

func TestExceptionCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newApprovingSite(t, s3test.NewServer(t))
	s.Configure(`approvers: [lead, "robot:sec"]`, "approvers: [lead]")
	require.NoError(t, s.Start())
	image := pushVulnerable(s, "1", "CVE-2026-1234")
	tokenFile := func(secret string) string { return filetest.Temp(t, "token", secret) }
	token := func(args string) string { return tokenFile(s.Token(args)) }
	exception := func(status int, token, verb, args string) string {
		t.Helper()
		r := clitest.Run(t, append([]string{"exception", verb, s.Base, "--token-file", token}, strings.Fields(args)...)...)
		require.Equal(t, status, r.Status, "%s %s: %s", verb, args, r.ErrOut)
		return r.Out + r.ErrOut
	}
	reload := func(old, replacement string) {
		s.Configure(old, replacement)
		clitest.ReloadServer(t, s.Server)
	}
	const terms = " --rule production --expires 7d --reason <unreachable>"
	const inApp, everywhere = "prod/app --vulnerability CVE-2026-1234" + terms, "** --vulnerability CVE-2026-1234" + terms
	require.Regexp(t, "who can approve an exception.*exception add", string(s.Must(http.StatusForbidden, "node", "GET", clitest.ProdApp+"manifests/1", "", nil)))

	managed := s.Must(http.StatusCreated, "ci", "POST", "/ui/tokens/create", "application/json", []byte(`{"robot": "sec"}`))
	reload("approvers: [lead]", `approvers: [lead, "robot:sec"]`)
	s.Must(http.StatusForbidden, "ci", "POST", "/ui/tokens/create", "application/json", []byte(`{"robot": "sec"}`))
	lead, root, narrow := token("lead"), token("root"), token("lead --repositories prod/app")
	for _, refused := range []string{root, tokenFile(registrytest.Decode[ops.NewToken](t, managed).Secret), token("lead --actions pull"), token("lead --repositories prod/other")} {
		require.Contains(t, exception(cli.StatusUsage, refused, "add", inApp), "Only the approvers")
	}
	exception(cli.StatusUsage, token("lead --repositories *"), "add", everywhere)
	for _, mistake := range []string{"prod/app" + terms, "prod/app:1 --vulnerability CVE-2026-1234" + terms, inApp + " --expires 1y", "prod/app:1"} {
		exception(cli.StatusUsage, lead, "add", mistake)
	}
	exception(cli.StatusProblems, lead, "add", "prod/app:2"+terms)
	registrytest.New(t, s.Base).As("ci", clitest.WorldPassword).Push("docker.io/library/java", registrytest.ImageFor("amd64"), "17")
	for _, name := range []string{"java", "docker.io/java", "java:17"} {
		require.Contains(t, exception(cli.StatusUsage, lead, "add", name+" --vulnerability CVE-2026-1234"+terms), "docker.io/library/java")
	}
	require.NotContains(t, exception(cli.StatusUsage, lead, "add", "other --vulnerability CVE-2026-1234"+terms), "library")
	require.Equal(t, http.StatusForbidden, s.Pull("node", "1"))

	for args, token := range map[string]string{inApp: narrow, everywhere: lead, "prod/app:1" + terms: lead, "prod/app@" + string(image.Digest) + terms: lead} {
		id, output, _ := strings.Cut(exception(0, token, "add", args), ":")
		require.Equal(t, strings.Contains(args, "--vulnerability"), strings.Contains(output, "check that it is no longer refused"), args)
		require.Equal(t, http.StatusOK, s.Pull("node", "1"), args)
		require.Regexp(t, id+" +production .* lead +<unreachable>\n", exception(0, token, "list", ""))
		exception(0, token, "withdraw", id)
		require.Equal(t, http.StatusForbidden, s.Pull("node", "1"), args)
		exception(cli.StatusProblems, token, "withdraw", id)
	}
	require.Contains(t, exception(cli.StatusProblems, lead, "withdraw", "CVE-2026-1234"), `Give an ID from "exception list"`)
	events := func(words string) int {
		return len(registrytest.Decode[web.Access](t, s.Get("root", "/ui/access?q="+words)).Audit)
	}
	clitest.Await(t, "the audit log", func() bool { return events("exception+withdraw+lead+production+unreachable") == 4 })
	require.Equal(t, 4, events("exception+add+lead+production+unreachable"))
	require.Equal(t, 1, events("exception+add+denied+root"))

	records := s.Storage.Store()
	id := registrytest.Decode[exceptions.Exception](t, []byte(exception(0, lead, "add", inApp+" --json"))).ID
	for _, command := range []string{"fsck", "scrub", "garbage-collect --now"} {
		s.Run(0, command)
	}
	require.Equal(t, http.StatusOK, s.Pull("node", "1"))
	servertest.DamageList(t, records, db.WithdrawalsList)
	require.NoError(t, records.Append(t.Context(), db.WithdrawalsList, format.Add("another", records.Now())))
	problemtest.Registry{URL: s.Base, User: "root", Password: clitest.WorldPassword}.Rehearse(t, "pull-exceptions-damaged", func(p problem.Problem) {
		require.Equal(t, http.StatusForbidden, s.Pull("node", "1"))
		require.Contains(t, p.Remedy, "repair --accept-loss")
		require.Contains(t, clitest.RunIn(t, s.Dir, "repair", "--accept-loss").Out, "damaged list")
	})
	require.Equal(t, http.StatusOK, s.Pull("node", "1"))

	extension := approveOn(s, "CVE-2026-1234")
	reload(`, approvers: [lead, "robot:sec"]`, "")
	require.Equal(t, http.StatusForbidden, s.Pull("node", "1"))
	require.Contains(t, exception(0, root, "list", ""), "ignored, because its rule names no approvers")
	require.Contains(t, exception(cli.StatusUsage, lead, "add", inApp), "names no approvers")
	require.Contains(t, exception(0, root, "withdraw", id), "the exception "+extension+" has the same rule and target")
	require.NotContains(t, exception(0, root, "withdraw", extension), "warning")
}

func TestOlderDiskRevivesNoException(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := newApprovingSite(t, fake), newApprovingSite(t, fake)
	requirePulls := func(s *clitest.WorldSite, want ...int) {
		t.Helper()
		require.Equal(t, want, []int{s.Pull("node", "later"), s.Pull("node", "disk"), s.Pull("node", "kept")})
	}
	require.NoError(t, live.Start())
	ids := make(map[string]string)
	for _, tag := range []string{"later", "disk", "kept"} {
		ids[tag] = approveOn(live, string(pushVulnerable(live, tag, "CVE-2026-1234").Digest))
	}
	var first, newest bucket.Status
	live.JSON(0, "bucket sync", &first)
	live.ShutDown()
	live.CopyDataTo(&older.Site)
	require.NoError(t, live.Start())
	withdrawOn(live, ids["later"])
	live.Run(0, "bucket sync")
	live.ShutDown()

	drill := newApprovingSite(t, fake)
	drill.Run(0, "restore s3://images/production --drill --snapshot "+first.Snapshot)
	require.NoError(t, drill.Start())
	requirePulls(drill, 403, 200, 200)
	drill.ShutDown()

	require.NoError(t, older.Start())
	// On a busy machine, the start does not wait for the comparison with the bucket.
	clitest.Await(t, "the comparison", func() bool { return older.Pull("node", "later") == http.StatusForbidden })
	requirePulls(older, 403, 200, 200)
	withdrawOn(older, ids["disk"])
	older.ShutDown()
	advice := older.Run(cli.StatusProblems, "bucket sync")
	require.Contains(t, advice, "the withdrawal of the exception "+ids["later"])
	require.Equal(t, []string{"exception withdraw URL " + ids["disk"]}, regexp.MustCompile(`exception withdraw \w+ \w+`).FindAllString(advice, -1))
	older.Run(0, "bucket claim")
	require.NoError(t, older.Start())
	requirePulls(older, 403, 403, 200)
	older.ShutDown()

	// If the newest snapshot is damaged, an earlier one must not supply the exceptions.
	older.JSON(0, "bucket sync", &newest)
	var name layout.Name
	require.NoError(t, name.UnmarshalText([]byte(newest.Snapshot)))
	require.NoError(t, fake.Client(t).Put(t.Context(), name.Key(), []byte("damaged")))
	doubtful := newApprovingSite(t, fake)
	require.Contains(t, clitest.RunIn(t, doubtful.Dir, "restore", "s3://images/production", "--drill", "--snapshot", first.Snapshot).Out, "no readable exceptions")
	require.NoError(t, doubtful.Start())
	requirePulls(doubtful, 403, 403, 403)
}
