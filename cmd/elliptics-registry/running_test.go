package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

const runningConfig = `version: 0.1
http: {addr: ADDRESS}
log: {level: error, accesslog: {disabled: true}, audit: DIR/audit.log}
storage: {delete: {enabled: true}, elliptics: {embedded: DIR/data, sync: none, hosts: [registry.test]}}
auth: {htpasswd: {realm: test, path: DIR/users}}
signatures: [{name: release, file: KEY}]
mirror: {registries: [{name: docker.io, url: "UPSTREAM", followdeletions: true, check: 1s, repositories: ["library/*"]}]}
policy:
  access:
    - {name: all, repositories: ["**"], push: [ci], delete: [ci], pull: [root]}
    - {name: reporters, repositories: ["prod/**", "docker.io/**"], report: ["robot:k8s", "robot:other"]}
    - {name: operators, admin: [root]}
  retention: [{name: newest, repositories: ["prod/**"], tags: ["*"], newest: 1}]
`

// runningSite is a registry whose environment "abandoned" was reported three days ago.
type runningSite struct {
	*worldSite
	config string
}

func newRunningSite(t *testing.T, upstream string) *runningSite {
	s := &runningSite{worldSite: &worldSite{bucketSite: bucketSite{t: t, dir: t.TempDir()}, address: porttest.Address(t), client: new(http.Client)}}
	s.config = strings.NewReplacer("ADDRESS", s.address, "DIR", s.dir, "KEY", signaturetest.NewSigner(t).KeyFile, "UPSTREAM", upstream).Replace(runningConfig)
	s.write("registry.yml", s.config)
	s.write("users", usersWith(t, worldPassword, "ci", "root"))
	past := func() time.Time { return time.Now().Add(-3 * imagestest.Day) }
	withImageStore(t, filepath.Join(s.dir, "data"), past, nil, func(store *images.Store) {
		imagestest.CollectedUntil(t, store.DB().Records(), past())
		report := running.Report{Environment: "abandoned", Images: []running.Image{{Repository: "old", Reference: "1"}}}
		require.NoError(t, running.Replace(t.Context(), store, report))
	})
	require.NoError(t, s.start())
	for _, user := range []string{"root", "ci", "robot:k8s", "robot:other"} {
		s.write(strings.TrimPrefix(user, "robot:"), s.token(user))
	}
	return s
}

// running runs a subcommand of "running" as a user, and returns all of its output.
func (s *runningSite) running(status int, user, command string, args ...string) string {
	s.t.Helper()
	r := runCommand(s.t, append([]string{"running", command, s.base, "--token-file", filepath.Join(s.dir, user)}, args...)...)
	require.Equal(s.t, status, r.status, "%s%s", r.out, r.errOut)
	return r.out + r.errOut
}

func (s *runningSite) report(status int, user, input string, flags ...string) string {
	s.t.Helper()
	return s.running(status, user, "report", append(flags, "production", "--file", s.write("input", input))...)
}

func (s *runningSite) push(tag string) digest.Digest {
	config := s.putBlob(v1.MediaTypeImageConfig, fmt.Appendf(nil, `{"os":"linux","architecture":"amd64","author":%q}`, tag))
	return s.putManifest(tag, imagestest.Image(s.t, config, nil)).Digest
}

func TestRunningImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newRunningSite(t, "http://"+porttest.Address(t))
	status := problemtest.Registry{URL: s.base, User: "root", Password: worldPassword}
	status.Rehearse(t, "running-list-stale", func(p problem.Problem) {
		require.Contains(t, p.Cause, `"abandoned" for 3 days`)
		require.Contains(t, s.running(0, "root", "list"), "3 days ago (stale)")
		require.NotContains(t, s.running(0, "k8s", "list"), "abandoned")
		require.Contains(t, s.running(cli.StatusUsage, "k8s", "rm", "abandoned"), "requires the admin permission")
		require.JSONEq(t, `{"environment": "abandoned", "images": 1}`, s.running(0, "root", "rm", "abandoned", "--json"))
		require.Contains(t, s.running(cli.StatusUsage, "root", "rm", "abandoned"), "There is no environment")
	})

	s.push("1")
	second := s.push("2")
	s.push("3")
	s.push("4")
	all := fmt.Sprintf("registry.test:443/prod/app:1\nalias.test/prod/app@%s\n%s/prod/app:typo\n", second, s.address) +
		"alpine\nregistry.test/docker.io/alpine\nacme/tool\nquay.io/a/b:1\nregistry.test/secret/app:1\n0123456789ab\n"
	require.Equal(t, `production: 4 references of this registry, and 2 of other registries (docker.io, quay.io)
denied: the login lacks the report permission for secret/app:1; check policy.access, and a token's own repositories
missing: prod/app:typo is not in this registry
warning: ignored local image IDs, which name no repository: 0123456789ab
`, s.report(0, "k8s", all, "--host", "alias.test"))

	status.Rehearse(t, "running-image-unknown", func(p problem.Problem) {
		require.Contains(t, p.Cause, "prod/app:typo")
		status.RequireHealthy(t)
		s.report(0, "k8s", strings.Replace(all, ":typo", ":4", 1), "--host", "alias.test")
	})
	s.report(0, "k8s", all, "--host", "alias.test")

	before := s.running(0, "k8s", "list", "--json")
	require.Contains(t, s.report(cli.StatusUsage, "k8s", ""), "names no image")
	require.Contains(t, s.report(cli.StatusUsage, "k8s", "error: You must be logged in\n"), "line 1")
	require.Contains(t, s.report(cli.StatusUsage, "k8s", "alias.test/prod/app:1"), "only of alias.test")
	require.Contains(t, s.report(cli.StatusUsage, "ci", all), "requires the report permission")
	require.Contains(t, s.report(cli.StatusUsage, "other", all), "another user reports this environment")
	s.must(http.StatusUnauthorized, "nobody", "POST", "/ui/running/report", "application/json", []byte("{}"))
	s.must(http.StatusBadRequest, "ci", "POST", "/ui/running/report", "application/json", make([]byte, 8<<20+1))
	require.Equal(t, before, s.running(0, "k8s", "list", "--json"))
	require.Regexp(t, `report +yes +reporters`, runIn(t, s.dir, "check-access", "robot:k8s", "prod/app").out)
	require.Regexp(t, `report +no`, runIn(t, s.dir, "check-access", "ci", "prod/app").out)

	s.run(0, "garbage-collect")
	require.Contains(t, string(s.get("ci", prodApp+"tags/list")), `["1","2","4"]`)
	status.RequireHealthy(t)

	require.Contains(t, string(s.get("ci", "/ui/delete?repository=prod/app&tag=2")), `"production"`)
	require.NotContains(t, string(s.get("ci", "/ui/delete?repository=prod/app&tag=4&untag=2")), "production")
	require.Contains(t, runIn(t, s.dir, "repository", "rm", "--dry-run", "prod/app").errOut, "warning: prod/app runs in production")
	require.Contains(t, runIn(t, s.dir, "rm", "prod/app:1").errOut, "warning: prod/app:1 runs in production")
	status.Rehearse(t, "running-image-deleted", func(p problem.Problem) {
		require.Contains(t, p.Cause, "prod/app:1 (restorable until")
		require.Regexp(t, `undelete http\S+ prod/app:1@sha256:`, s.report(0, "k8s", all, "--host", "alias.test"))
		s.run(0, "undelete prod/app:1")
	})

	require.Contains(t, s.report(0, "k8s", "registry.test/prod/app:1"), "unconfirmed: keeping 3 ")
	status.Rehearse(t, "running-list-unconfirmed", func(problem.Problem) {
		s.running(cli.StatusUsage, "k8s", "confirm", "production")
		require.Contains(t, s.running(0, "root", "confirm", "production"), "keeping 3 references for seven more days")
	})

	const rule = `  pull: [{name: signed, repositories: ["prod/**"], signers: [release], mode: enforce, exempt: [ci], exceptions: [%s]}]`
	s.write("registry.yml", s.config+fmt.Sprintf(rule, ""))
	reloadServer(t, s.server)
	status.Rehearse(t, "running-image-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, `prod/app:1 (rule "signed")`)
		require.Contains(t, p.Remedy, `--config FILE" on the server`)
		exception := fmt.Sprintf("{id: %q, until: %s, reason: test}", s.push("1"), time.Now().AddDate(0, 2, 0).Format(time.DateOnly))
		s.write("registry.yml", s.config+fmt.Sprintf(rule, exception))
		reloadServer(t, s.server)
	})

	audit := filetest.Read(t, filepath.Join(s.dir, "audit.log"))
	for _, record := range []string{`"report","user":"robot:k8s"`, `"report","denied":true,"user":"ci"`, `"running-confirm","user":"root"`} {
		require.Regexp(t, `"action":`+record+`.*"environment":"production"`, audit)
	}
}
