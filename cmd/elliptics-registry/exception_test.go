package main

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// newAuditedSite returns a stopped registry with a bucket, an audit log, and additional sections.
// In the sections, USERS stands for the password file of the given users.
func newAuditedSite(t *testing.T, fake *s3test.Server, users []string, sections string) *worldSite {
	s := &worldSite{bucketSite: *newSite(t, servertest.BucketSection(fake.Options)+sections)}
	s.client = &http.Client{Transport: new(http.Transport), Timeout: storeTimeout}
	t.Cleanup(s.client.CloseIdleConnections)
	s.configure("USERS", s.write("users", usersWith(t, worldPassword, users...)))
	s.enableAudit()
	return s
}

// newApprovingSite returns a stopped registry whose pull rule lets lead and robot:sec approve
// exceptions.
func newApprovingSite(t *testing.T, fake *s3test.Server) *worldSite {
	return newAuditedSite(t, fake, []string{"root", "lead", "ci", "node"}, `auth: {htpasswd: {realm: test, path: USERS}}
policy:
  access: [{name: all, repositories: ["**"], push: [ci], scan: [ci], pull: [node, lead, "robot:sec"], admin: [root]}]
  robots: [{name: security, robots: [sec], managers: [ci]}]
  pull: [{name: production, repositories: ["prod/**"], severity: critical, grace: 0d, mode: enforce, approvers: [lead, "robot:sec"]}]
`)
}

// pushVulnerable pushes and scans an image that has a critical vulnerability.
func (s *worldSite) pushVulnerable(tag, vulnerability string) v1.Descriptor {
	config := s.putBlob(v1.MediaTypeImageConfig, []byte(`{"os":"linux"}`))
	image := s.putManifest(tag, imagestest.Image(s.t, config, nil, s.putBlob(v1.MediaTypeImageLayer, []byte(tag))))
	report := fmt.Appendf(nil, `{"report": {"scanner": "test", "packages": [], "findings": [{"id": %q, "severity": "critical", "package": "zlib", "fix": "2"}]}}`, vulnerability)
	s.must(http.StatusOK, "ci", "POST", "/ui/scans/prod/app@"+string(image.Digest), "application/json", report)
	return image
}

// approve adds an exception in prod/app, and returns its ID.
func (s *worldSite) approve(target string) string {
	request := fmt.Appendf(nil, `{"rule": "production", "repository": "prod/app", "target": %q, "reason": "a test", "expires": "60d"}`, target)
	return registrytest.Decode[exceptions.Exception](s.t, s.must(http.StatusOK, "lead", "POST", "/ui/exceptions/add", "application/json", request)).ID
}

func (s *worldSite) withdraw(id string) {
	s.must(http.StatusOK, "root", "POST", "/ui/exceptions/withdraw", "application/json", fmt.Appendf(nil, `{"id": %q}`, id))
}

func TestExceptionCommands(t *testing.T) {
	t.Parallel()
	s := newApprovingSite(t, s3test.NewServer(t))
	s.configure(`approvers: [lead, "robot:sec"]`, "approvers: [lead]")
	require.NoError(t, s.start())
	image := s.pushVulnerable("1", "CVE-2026-1234")
	tokenFile := func(secret string) string { return filetest.Temp(t, "token", secret) }
	token := func(args string) string { return tokenFile(s.token(args)) }
	exception := func(status int, token, verb, args string) string {
		t.Helper()
		r := runCommand(t, append([]string{"exception", verb, s.base, "--token-file", token}, strings.Fields(args)...)...)
		require.Equal(t, status, r.status, "%s %s: %s", verb, args, r.errOut)
		return r.out + r.errOut
	}
	reload := func(old, replacement string) {
		s.configure(old, replacement)
		reloadServer(t, s.server)
	}
	const terms = " --rule production --expires 7d --reason <unreachable>"
	const inApp, everywhere = "prod/app --vulnerability CVE-2026-1234" + terms, "** --vulnerability CVE-2026-1234" + terms
	require.Regexp(t, "who can approve an exception.*exception add", string(s.must(http.StatusForbidden, "node", "GET", prodApp+"manifests/1", "", nil)))

	managed := s.must(http.StatusCreated, "ci", "POST", "/ui/tokens/create", "application/json", []byte(`{"robot": "sec"}`))
	reload("approvers: [lead]", `approvers: [lead, "robot:sec"]`)
	s.must(http.StatusForbidden, "ci", "POST", "/ui/tokens/create", "application/json", []byte(`{"robot": "sec"}`))
	lead, root, narrow := token("lead"), token("root"), token("lead --repositories prod/app")
	for _, refused := range []string{root, tokenFile(registrytest.Decode[web.NewToken](t, managed).Secret), token("lead --actions pull"), token("lead --repositories prod/other")} {
		require.Contains(t, exception(cli.StatusUsage, refused, "add", inApp), "Only the approvers")
	}
	exception(cli.StatusUsage, token("lead --repositories *"), "add", everywhere)
	for _, mistake := range []string{"prod/app" + terms, "prod/app:2" + terms, "prod/app:1 --vulnerability CVE-2026-1234" + terms, inApp + " --expires 1y", "prod/app:1"} {
		exception(cli.StatusUsage, lead, "add", mistake)
	}
	require.Equal(t, http.StatusForbidden, s.pull("node", "1"))

	for args, token := range map[string]string{inApp: narrow, everywhere: lead, "prod/app:1" + terms: lead, "prod/app@" + string(image.Digest) + terms: lead} {
		id, output, _ := strings.Cut(exception(0, token, "add", args), ":")
		require.Equal(t, strings.Contains(args, "--vulnerability"), strings.Contains(output, "check that it is no longer refused"), args)
		require.Equal(t, http.StatusOK, s.pull("node", "1"), args)
		require.Regexp(t, id+" +production .* lead +<unreachable>\n", exception(0, token, "list", ""))
		exception(0, token, "withdraw", id)
		require.Equal(t, http.StatusForbidden, s.pull("node", "1"), args)
		exception(cli.StatusUsage, token, "withdraw", id)
	}
	require.Contains(t, exception(cli.StatusUsage, lead, "withdraw", "CVE-2026-1234"), `Give an ID from "exception list"`)
	events := func(words string) int {
		return len(registrytest.Decode[web.Access](t, s.get("root", "/ui/access?q="+words)).Audit)
	}
	await(t, "the audit log", func() bool { return events("exception+withdraw+lead+production+unreachable") == 4 })
	require.Equal(t, 4, events("exception+add+lead+production+unreachable"))
	require.Equal(t, 1, events("exception+add+denied+root"))

	records := s.storage.Store()
	id := registrytest.Decode[exceptions.Exception](t, []byte(exception(0, lead, "add", inApp+" --json"))).ID
	for _, command := range []string{"fsck", "scrub", "garbage-collect --now"} {
		s.run(0, command)
	}
	require.Equal(t, http.StatusOK, s.pull("node", "1"))
	servertest.DamageList(t, records, db.WithdrawalsList)
	require.NoError(t, records.Append(t.Context(), db.WithdrawalsList, format.Add("another", records.Now())))
	problemtest.Registry{URL: s.base, User: "root", Password: worldPassword}.Rehearse(t, "pull-exceptions-damaged", func(p problem.Problem) {
		require.Equal(t, http.StatusForbidden, s.pull("node", "1"))
		require.Contains(t, p.Remedy, "repair --accept-loss")
		require.Contains(t, runIn(t, s.dir, "fsck", "--repair").out, "damaged list")
	})
	require.Equal(t, http.StatusOK, s.pull("node", "1"))

	extension := s.approve("CVE-2026-1234")
	reload(`, approvers: [lead, "robot:sec"]`, "")
	require.Equal(t, http.StatusForbidden, s.pull("node", "1"))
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
	requirePulls := func(s *worldSite, want ...int) {
		t.Helper()
		require.Equal(t, want, []int{s.pull("node", "later"), s.pull("node", "disk"), s.pull("node", "kept")})
	}
	require.NoError(t, live.start())
	ids := make(map[string]string)
	for _, tag := range []string{"later", "disk", "kept"} {
		ids[tag] = live.approve(string(live.pushVulnerable(tag, "CVE-2026-1234").Digest))
	}
	var first, newest bucket.Status
	live.json(0, "bucket sync", &first)
	live.shutDown()
	live.copyDataTo(&older.bucketSite)
	require.NoError(t, live.start())
	live.withdraw(ids["later"])
	live.run(0, "bucket sync")
	live.shutDown()

	drill := newApprovingSite(t, fake)
	drill.run(0, "restore s3://images/production --drill --snapshot "+first.Snapshot)
	require.NoError(t, drill.start())
	requirePulls(drill, 403, 200, 200)
	drill.shutDown()

	require.NoError(t, older.start())
	// On a busy machine, the start does not wait for the comparison with the bucket.
	await(t, "the comparison", func() bool { return older.pull("node", "later") == http.StatusForbidden })
	requirePulls(older, 403, 200, 200)
	older.withdraw(ids["disk"])
	older.shutDown()
	advice := older.run(cli.StatusProblems, "bucket sync")
	require.Contains(t, advice, "the withdrawal of the exception "+ids["later"])
	require.Equal(t, []string{"exception withdraw URL " + ids["disk"]}, regexp.MustCompile(`exception withdraw \w+ \w+`).FindAllString(advice, -1))
	older.run(0, "bucket claim")
	require.NoError(t, older.start())
	requirePulls(older, 403, 403, 200)
	older.shutDown()

	// If the newest snapshot is damaged, an earlier one must not supply the exceptions.
	older.json(0, "bucket sync", &newest)
	var name layout.Name
	require.NoError(t, name.UnmarshalText([]byte(newest.Snapshot)))
	require.NoError(t, fake.Client(t).Put(t.Context(), name.Key(), []byte("damaged")))
	doubtful := newApprovingSite(t, fake)
	require.Contains(t, runIn(t, doubtful.dir, "restore", "s3://images/production", "--drill", "--snapshot", first.Snapshot).out, "no readable exceptions")
	require.NoError(t, doubtful.start())
	requirePulls(doubtful, 403, 403, 403)
}
