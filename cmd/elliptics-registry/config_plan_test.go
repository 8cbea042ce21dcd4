package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const currentPolicy = `
policy:
  access:
    - {name: planner, repositories: ["**"], pull: ["robot:planner"], admin: ["robot:planner"]}
    - {name: shop, repositories: ["shop/*"], pull: ["robot:shop-ci"], push: ["robot:shop-ci"]}
`

// proposedPolicy leads to the example in the manual. Only the key file exists on the machine that
// asks for the plan.
const proposedPolicy = `version: 0.1
http: {secret: s3cr3t, tls: {certificate: /missing/cert.pem, key: /missing/key.pem}}
signatures: [{name: release, file: KEY}]
policy:
  access:
    - {name: planner, repositories: ["**"], pull: ["robot:planner"], admin: ["robot:planner"]}
    - {name: shop, repositories: ["shop/*"], pull: ["robot:shop-ci"]}
    - {name: public, repositories: ["ci/*"], pull: [anonymous]}
  retention: [{name: nightly, repositories: ["ci/*"], tags: ["nightly-*"], newest: 1}]
  pull: [{name: production, repositories: ["shop/*"], signers: [release], mode: enforce}]
  quotas: [{name: shop, prefix: shop, tags: 1}]
`

type planSite struct {
	clitest.Site
	manual, proposed string
}

func newPlanSite(t *testing.T) *planSite {
	s := &planSite{Site: *clitest.NewSite(t, currentPolicy)}
	s.manual = filetest.Read(t, "../../docs/recipes/preview-rules.md")
	s.proposed = strings.Replace(proposedPolicy, "KEY", signaturetest.NewSigner(t).KeyFile, 1)
	p := s.Serve()
	for _, image := range []string{"ci/app:nightly-1", "ci/app:nightly-2", "ci/app:nightly-3", "shop/api:2.3.0", "shop/web:1"} {
		repository, tag, _ := strings.Cut(image, ":")
		p.Image(repository, tag, "", image, nil)
	}
	report := running.Report{Environment: "production", Images: []running.Image{{Repository: "shop/api", Reference: "2.3.0"}}}
	require.NoError(t, running.Replace(t.Context(), p.Store, report))
	s.Write("planner", s.Token("robot:planner --actions admin,pull"))
	s.Write("shop-ci", s.Token("robot:shop-ci --actions push"))
	return s
}

// plan previews a configuration, and requires an exit status.
func (s *planSite) plan(status int, text string, flags ...string) clitest.Result {
	s.T.Helper()
	args := []string{"check-config", s.Write("config.yml", text), "--plan", s.Base, "--token-file", filepath.Join(s.Dir, "planner")}
	r := clitest.Run(s.T, append(args, flags...)...)
	require.Equal(s.T, status, r.Status, "%s%s", r.Out, r.ErrOut)
	return r
}

func TestPlan(t *testing.T) {
	t.Parallel()
	s := newPlanSite(t)
	require.Equal(t, "No changes found.\nNot checked: sections other than policy and signatures.\n", s.plan(0, currentPolicy).Out)
	file := filepath.Join(s.Dir, "config.yml")
	refused := clitest.Run(t, "check-config", file, "--plan", s.Base, "--token-file", filepath.Join(s.Dir, "shop-ci"))
	refused.ExpectError(t, cli.StatusUsage, "requires the admin permission")

	// The registry records the use of the token in the background.
	var p plan.Plan
	for deadline := time.Now().Add(clitest.StoreTimeout); len(p.Changes) == 0 || p.Changes[0].TokenUsed.IsZero(); time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "%+v", p)
		clitest.DecodeStrictly(t, s.plan(cli.StatusProblems, s.proposed, "--json").Out, &p)
	}
	require.Equal(t, 4, p.Losses)
	example := regexp.MustCompile("(?s)--plan https://registry.example.com\n(.*?)```").FindStringSubmatch(s.manual)[1]
	got := strings.Replace(s.plan(cli.StatusProblems, s.proposed).Out, "on "+p.Changes[0].TokenUsed.Format(time.DateOnly), "today", 1) // after midnight
	require.Equal(t, example, got)

	withoutKey := strings.Replace(s.proposed, "file: ", "file: /missing", 1)
	s.plan(cli.StatusIncomplete, withoutKey)

	questionable := currentPolicy + "  quotas: [{name: a, prefix: a, bytes: 1GiB, tags: 0}]"
	require.Contains(t, s.plan(0, questionable).Out, "warning: "+file+":6: policy.quotas[0].tags: 0 means no limit")
	s.plan(cli.StatusUsage, questionable, "--strict")
	for text, want := range map[string]string{
		currentPolicy + "  quotas: [{name: a, prefix: a}]":               file + ":6: policy.quotas[0].bytes: missing",
		currentPolicy + "  retention: [{name: a, newest: many}]":         file + `:6: policy.retention[0].newest: bad value "many"`,
		"policy: {quotas: [{name: " + strings.Repeat("a", 1<<20) + "}]}": "exceed the limit of 1 MiB",
	} {
		require.Contains(t, s.plan(cli.StatusUsage, text).Message(t), want)
	}
	s.plan(cli.StatusUsage, currentPolicy, "--connect")
	require.Equal(t, cli.StatusUsage, clitest.Run(t, "check-config", file, "--plan", "").Status)
	require.Equal(t, cli.StatusUsage, clitest.Run(t, "check-config", file, "--json").Status)

	s.Base = clitest.OlderRegistry(t)
	require.Contains(t, s.plan(cli.StatusIncomplete, currentPolicy).Message(t), "upgrade all of its machines")

	s.Stop()
	s.Configure("storage: {", "storage: {maintenance: {readonly: {enabled: true}}, ")
	require.NoError(t, s.Start())
	require.Contains(t, s.plan(cli.StatusProblems, s.proposed).Out, "deletes 2 more tags", "in a read-only registry")
}

// A rule's period restarts at an import, so only the forecast shows what the rule will delete.
func TestPlanAfterAnImport(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newPlanSite(t)
	rule := currentPolicy + `  retention: [{name: builds, repositories: ["**"], tags: ["*"], newest: 1, pulled: 30d}]`
	require.Regexp(t, `without a loss:\nretention  rule "builds" deletes 2 tags \(.+B\) from .*, unless they are pulled`, s.plan(0, rule).Out)

	source, _ := clitest.Stopped(t, func(p *clitest.Pusher) {
		for _, tag := range []string{"1.1.0", "1.2.0"} {
			p.Image("worker", tag, "anna", tag, nil)
		}
	})
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.InStore(t, source, "export", backup)
	clitest.MustRun(t, "import", backup, "--config", s.File())
	require.Regexp(t, `^retention  rule "builds" deletes 1 tag .*imported and not used since, such as worker:1.1.0\n`, s.plan(cli.StatusProblems, rule).Out)

	s.Configure(currentPolicy, rule+"\n")
	require.Regexp(t, `(?s)expires after \S+ worker:1.1.0 .*later, retention deletes 3 tags `, clitest.MustRun(t, "garbage-collect", "--dry-run", "--config", s.File()).Out)

	withIssuer := strings.Replace(currentPolicy, `push: ["robot:shop-ci"]`, `push: ["robot:shop-ci", "company:ann"]`, 1)
	r := clitest.Run(t, "check-config", s.Write("config.yml", withIssuer), "--plan", s.Base, "--token-file", filepath.Join(s.Dir, "planner"))
	require.Contains(t, r.Out+r.ErrOut, "company is not an issuer of the running registry")
}
