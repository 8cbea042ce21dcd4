//go:build e2e

package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// companyPolicy takes the file of a public key. The commented rules arrive during the week.
const companyPolicy = `
signatures: [{name: release, file: %s}]
policy:
  groups: {team: [alice, bob, carol, dave]}
  access:
    - {name: administrators, repositories: ["**"], push: [alice], delete: [alice], admin: [alice]}
    - {name: team, repositories: ["team/**"], push: ["group:team", "robot:ci"], pull: ["robot:pod"]}
    - {name: public, repositories: [public], pull: [anonymous]}
    - {name: homes, repositories: ["home/{user}/**"], push: [users]}
  quotas: [{name: homes, prefix: "home/{user}", tags: 1}]
  #+immutable: [{name: releases, repositories: [team/release], tags: ["*"]}]
  #+retention: [{name: nightly, repositories: [team/nightly], tags: ["*"], newest: 1}]
  #+pull:
  #+  - {name: signed, repositories: [team/signed, team/excepted], signers: [release], mode: enforce, approvers: [alice]}
  #+  - {name: trial, repositories: [team/trial], signers: [release], mode: report}
`

// company is a registry from "init" behind a buffering nginx.
type company struct {
	*process
	t                      *testing.T
	config, front, metrics string
	certificate            string // of the proxy
	employees              int
}

func newCompany(t *testing.T, keepsNotices bool) *company {
	dir, port, back := t.TempDir(), freePort(t), "127.0.0.1:"+freePort(t)
	c := &company{t: t, config: filepath.Join(dir, "config.yml"), front: "127.0.0.1:" + port, metrics: "127.0.0.1:" + freePort(t)}
	c.run("init", c.front, "--tls", "self-signed", "--admin", "alice")
	c.edit(`addr: ":\d+"`, fmt.Sprintf("addr: %s\n  trustedproxies: [127.0.0.1]\n  debug: {addr: %q, prometheus: {enabled: true}}", back, c.metrics))
	c.edit(`embedded: .*`, "embedded: "+filepath.Join(dir, "data"))
	c.edit(`\npolicy:\n( .*\n)+`, fmt.Sprintf(companyPolicy, signaturetest.NewSigner(t).KeyFile))
	if !keepsNotices {
		c.edit(`\nstatus:.*\n( .*\n)+`, "\n")
	}
	c.process = start(t, registryLine, "serve", "--config", c.config)

	c.certificate = certificateUntil(t, time.Now().Add(time.Hour))
	proxy := fmt.Sprintf(faultyProxy, t.TempDir(), port, c.certificate, back, "proxy_buffering on;")
	file := filetest.Write(t, filepath.Join(dir, "nginx.conf"), strings.ReplaceAll(proxy, "http://", "https://"))
	background(t, port, "nginx", "-c", file)
	return c
}

func (c *company) run(args ...string) string {
	c.t.Helper()
	return must(c.t, nil, "elliptics-registry", append(args, "--config", c.config)...)
}

func (c *company) edit(pattern, replacement string) {
	text := filetest.Read(c.t, c.config)
	require.Regexp(c.t, pattern, text)
	filetest.Write(c.t, c.config, regexp.MustCompile(pattern).ReplaceAllLiteralString(text, replacement))
}

// problems runs "status", and returns its problems by their codes.
func (c *company) problems() map[string]problem.Problem {
	out, err := command(c.t, nil, "elliptics-registry", "status", "--json", "--config", c.config)
	var status problem.Status
	require.NoError(c.t, json.NewDecoder(strings.NewReader(out)).Decode(&status), out)
	require.Equal(c.t, len(status.Problems) == 0, err == nil, out)
	found := make(map[string]problem.Problem)
	for _, p := range status.Problems {
		found[p.Code] = p
	}
	delete(found, "storage-nearly-full") // It depends on the machine.
	return found
}

// employee is a client with an address of its own.
type employee struct {
	company                 *company
	user, password, address string
}

func (c *company) client(user, password string) employee {
	c.employees++
	return employee{c, user, password, fmt.Sprint("192.0.2.", c.employees)}
}

func (c *company) user(action, name string) employee {
	return c.client(name, regexp.MustCompile(`(?m)^[a-z2-7]{26}$`).FindString(c.run("user", action, name)))
}

func (c *company) token(owner string, flags ...string) employee {
	out := c.run(append([]string{"token", "create", "--for", owner}, flags...)...)
	return c.client("token", regexp.MustCompile(`ellreg_\w+`).FindString(out))
}

func (e employee) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("X-Forwarded-For", e.address)
	return (&http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}).RoundTrip(r)
}

// does pushes or pulls an image, and requires that this works or fails.
func (e employee) does(action, image string, works bool) {
	t := e.company.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	opt := probe.Options{User: e.user, Password: e.password, ReadOnly: action == "pull"}
	opt.Repository, opt.Tag, _ = strings.Cut(image, ":")
	report := probe.Run(ctx, &url.URL{Scheme: "https", Host: e.company.front, Path: "/"}, e, opt)
	require.Equal(t, works, report.OK, "%s: %s %s: %+v", e.user, action, image, report)
}

func (e employee) sends(method, target string, want int) {
	t := e.company.t
	t.Helper()
	registrytest.New(t, "").Via(&http.Client{Transport: e}).As(e.user, e.password).Expect(want, method, "https://"+target, nil)
}

// liveThroughAWeek makes routine changes, and lets the affected clients retry for longer than any
// grace period of their problems.
func (c *company) liveThroughAWeek() {
	alice, bob, carol, dave := c.user("passwd", "alice"), c.user("add", "bob"), c.user("add", "carol"), c.user("add", "dave")
	ci, pod, outsider := c.token("robot:ci"), c.token("robot:pod"), c.client("", "")
	retired, carolsToken := c.token("robot:pod"), c.token("carol")
	for _, image := range strings.Fields("public:1 home/alice/app:1 team/app:1 team/old:1 team/nightly:1 team/nightly:2 team/signed:1 team/excepted:1 team/trial:1") {
		alice.does("push", image, true)
	}
	endingHabits := func(works bool) {
		bob.does("pull", "team/app:1", works)         // He leaves.
		carol.does("pull", "team/app:1", works)       // Her second device keeps the old password.
		carolsToken.does("pull", "team/app:1", works) // The new password invalidates it.
		dave.does("pull", "team/app:1", works)        // He changes teams.
		retired.does("pull", "team/app:1", works)     // The token is revoked.
		outsider.does("pull", "public:1", works)      // Anonymous pulls end.
		pod.does("pull", "team/nightly:1", works)     // Retention deletes the tag.
		pod.does("pull", "team/old:1", works)         // An administrator deletes the tag.
		pod.does("pull", "team/signed:1", works)      // A pull rule refuses the image.
		ci.does("push", "team/release:1", works)      // The tag becomes immutable.
	}
	c.stop()
	c.process = start(c.t, registryLine, "serve", "--config", c.config)
	endingHabits(true)

	c.run("user", "rm", "bob")
	c.user("passwd", "carol")
	c.run("token", "revoke", retired.password)
	c.run("token", "revoke", ci.password)
	ci = c.token("robot:ci", "--expires", "90d")
	c.token("robot:ci", "--expires", "1m") // A single job needs it.
	c.token("alice", "--expires", "150s")  // It is about to expire when the week ends.
	expired, limited := c.token("alice", "--expires", "1s"), c.token("alice", "--actions", "pull")
	c.edit("bob, carol, dave", "carol")
	c.edit(`pull: \[anonymous\]`, "pull: [users]")
	c.edit(`#\+`, "")
	c.run("renew-certificate")
	require.NoError(c.t, c.cmd.Process.Signal(syscall.SIGHUP))
	requireLog(c.t, c.process, "parts=")
	c.run("rm", "team/old:1")
	c.run("garbage-collect")
	approver := filetest.Temp(c.t, "token", c.token("alice").password)
	exception := func(action string, args ...string) string {
		common := []string{"exception", action, "https://" + c.front, "--token-file", approver, "--ca", c.certificate}
		return must(c.t, nil, "elliptics-registry", append(common, args...)...)
	}
	exception("add", "team/excepted:1", "--rule", "signed", "--expires", "7d", "--reason", "urgent")
	id, _, _ := strings.Cut(exception("add", "team/signed:1", "--rule", "signed", "--expires", "1d", "--reason", "urgent"), ":")
	pod.does("pull", "team/signed:1", true)
	exception("withdraw", id)

	guesser := c.client("alice", "a guess")
	for range 8 {
		time.Sleep(14 * time.Second)
		endingHabits(false)
		expired.does("pull", "team/app:1", false)
		limited.does("push", "team/app:2", false)
		guesser.does("pull", "team/app:1", false)
		pod.does("pull", "team/typo:1", false)
		alice.does("push", "home/alice/app:2", false)
		ci.sends(http.MethodPost, c.front+"/v2/team/app/blobs/uploads/", http.StatusAccepted) // The job is canceled.
		ci.does("push", "team/app:probe", true)
		pod.does("pull", "team/trial:1", true)
		pod.does("pull", "team/excepted:1", true)
		for _, address := range []string{c.front, c.addr} { // Monitors also bypass the proxy.
			outsider.sends(http.MethodGet, address+"/v2/", http.StatusUnauthorized)
			outsider.sends(http.MethodGet, address+"/readyz", http.StatusOK)
		}
	}
}

// requireQuietWeek requires that routine administration pages nobody, and returns its problems.
func (c *company) requireQuietWeek() map[string]problem.Problem {
	c.liveThroughAWeek()
	found := c.problems()
	f := newFilm(c.t, c.metrics, time.Minute)
	f.rules = recommendedAlerts
	f.take(120)
	f.firesWith(`severity="critical"`)
	f.firesWith(`code="quota-full"`, "RegistryNeedsAttention")
	f.play()
	return found
}

// With the configuration from "init", the week causes no problem other than a full quota.
func TestHealthyWeek(t *testing.T) {
	t.Parallel()
	c := newCompany(t, true)
	full := c.requireQuietWeek()["quota-full"]
	require.Contains(t, full.Cause, "home/alice")
	c.run("dismiss", full.ID)
	require.Empty(t, c.problems())
}

// This is not a subtest, because parallel subtests start last, and nothing would overlap its waits.
func TestHealthyWeekWithoutNotices(t *testing.T) {
	t.Parallel()
	found := newCompany(t, false).requireQuietWeek()
	require.Subset(t, slices.Collect(maps.Keys(found)),
		strings.Fields("requests-refused token-expired token-password-changed pull-rule-blocking pull-rule-will-refuse"))
}
