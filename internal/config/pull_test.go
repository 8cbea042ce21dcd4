package config_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// loadPullRule loads a configuration with one pull rule, which has the given keys.
func loadPullRule(t *testing.T, keys, more string) (*config.Settings, error) {
	return config.Load(file(t, embedded+more+`
signatures: [{name: release, file: ../formats/signature/testdata/cosign.pub}]
policy:
  groups: {signers: ["robot:signer"], all: [anonymous]}
  access: [{name: all, repositories: ["**"], pull: [anonymous]}]
  pull: [{name: production, repositories: ["prod/**"], `+keys+"}]\n"))
}

func TestPullRule(t *testing.T) {
	s, err := loadPullRule(t, `signers: [release], severity: high, grace: 14d, maxscanage: 48h, requirescan: true, mode: enforce, exempt: ["group:signers"],
    exceptions: [{id: CVE-2026-1234, repositories: [prod/shop], until: 2999-02-01, reason: unreachable}]`, "")
	require.NoError(t, err)
	require.Equal(t, []policy.PullRule{{
		Name: "production", Repositories: policy.Patterns{"prod/**"}, Signers: []string{"release"}, Severity: scan.High, Grace: 14 * 24 * time.Hour,
		MaxScanAge: 48 * time.Hour, RequireScan: true, Enforce: true, Exempt: []string{"group:signers"},
		Exceptions: []policy.Exception{{ID: "CVE-2026-1234", Repositories: policy.Patterns{"prod/shop"}, Until: time.Date(2999, 2, 1, 0, 0, 0, 0, time.UTC)}},
	}}, s.Policy.Pull)
	require.Contains(t, strings.Join(s.Warnings, "\n"), "no image can be scanned")

	s, err = loadPullRule(t, "signers: [release], mode: enforce, exceptions: [{id: 'sha256:"+strings.Repeat("a", 64)+"', until: 2020-01-01, reason: old}]",
		"proxy: {remoteurl: https://registry.example.org}")
	require.NoError(t, err)
	require.Len(t, s.Policy.Pull, 1)
	require.Contains(t, strings.Join(s.Warnings, "\n"), "the exception has ended")
	require.NotContains(t, strings.Join(s.Tolerated, "\n"), "only report")
}

func TestPatternsThatOnlyReportInACache(t *testing.T) {
	for patterns, want := range map[string]string{
		"**": "docker.io", "**/shop/*": "docker.io", "{ghcr.io,quay.io}/**": "ghcr.io", "** docker.io/**": "ghcr.io", "** docker.io/a/**": "docker.io",
		"docker.io/library/*": "", "prod/**": "", "*": "", "** docker.io/** ghcr.io/**": "", "docker.*": "",
		"*/a/* docker.io/a/* ghcr.io/a/*": "",
	} {
		s, err := config.Load(file(t, embedded+`
mirror: {registries: [docker.io, ghcr.io]}
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], scan: ["robot:scanner"]}]
  pull: [{name: gate, severity: high, grace: 0, mode: enforce, repositories: ["`+strings.ReplaceAll(patterns, " ", `", "`)+`"]}]
`))
		require.NoError(t, err)
		_, advice, _ := strings.Cut(strings.Join(s.Tolerated, "\n"), "would only report there; to enforce it, add the pattern ")
		upstream, _, _ := strings.Cut(advice, "/")
		require.Equal(t, want, upstream, patterns)
	}
}

func TestRuleThatOnlyReportsInACacheStopsOnlyTheServer(t *testing.T) {
	const both = `repositories: ["docker.io/**", "ghcr.io/**"], grace: 0, `
	for other, isAccepted := range map[string]bool{
		both + "mode: report, severity: high":                                    true,
		both + "mode: report, severity: critical":                                false,
		both + "mode: enforce, severity: high":                                   false,
		`repositories: ["docker.io/**"], grace: 0, mode: report, severity: high`: false,
	} {
		section := `
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], scan: ["robot:scanner"]}]
  pull: [{name: gate, severity: high, grace: 0, mode: enforce, repositories: ["**"]}, {name: cache, ` + other + "}]\n"
		s := mustLoad(t, embedded+"mirror: {registries: [docker.io, ghcr.io]}"+section)
		require.NoError(t, s.CheckRules(), "commands keep working")
		_, reloadErr := s.Reread()
		_, planErr := s.Propose(section)
		for _, err := range []error{s.CheckServedRules(), reloadErr, planErr} {
			require.Equal(t, isAccepted, err == nil, "%s: %v", other, err)
		}
		require.Equal(t, isAccepted, len(s.Tolerated) == 0, other)
	}
}

func TestEnforcedPatternsThatMatchNothing(t *testing.T) {
	load := func(mode, patterns string) error {
		_, err := config.Load(file(t, embedded+`
mirror: {registries: [docker.io]}
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], scan: ["robot:scanner"]}]
  pull: [{name: gate, severity: high, grace: 0, mode: `+mode+`, repositories: [`+patterns+`]}]
`))
		return err
	}
	for pattern, want := range map[string]string{"docker.io": "docker.io/**", "docker.io/alpine": "docker.io/library/alpine", "docker.io/*": "docker.io/library/*"} {
		assert.ErrorContains(t, load("enforce", pattern), "; write "+want, pattern)
		assert.NoError(t, load("report", pattern), pattern)
	}
	assert.NoError(t, load("enforce", "docker.io, docker.io/**"))
}

// A mistake in a pull rule stops the start, because ignoring it could let any image be pulled.
func TestBadPullRules(t *testing.T) {
	const signed, limited = "signers: [release], mode: enforce, ", "severity: high, grace: 0, mode: enforce, "
	for keys, want := range map[string]string{
		"signers: [release]":                                                  "mode: missing",
		"signers: [release], mode: enforcing":                                 "expected report or enforce",
		"mode: enforce":                                                       "signers: missing",
		"signers: [relaese], mode: enforce":                                   `no entry of signatures has the name "relaese"; did you mean release?`,
		"severity: high, mode: enforce":                                       "grace: missing",
		"severity: severe, mode: enforce":                                     "expected low, medium, high or critical",
		limited + "signers: []":                                               "signers: missing",
		signed + "requirescan: true":                                          "maxscanage and requirescan need it",
		signed + "maxscanage: 7d":                                             "maxscanage and requirescan need it",
		limited + "maxscanage: 1d":                                            "give at least 2d",
		signed + "grace: 1d":                                                  "severity: missing",
		signed + "severity: ''":                                               "severity: missing",
		signed + "exempt: [anonymous]":                                        "anonymous stands for everybody",
		signed + "exempt: ['group:all']":                                      "anonymous stands for everybody",
		signed + "exempt: ['group:signer']":                                   "did you mean signers?",
		signed + "approvers: ['group:all']":                                   "anonymous clients cannot approve",
		signed + "approvers: ['group:signer']":                                "did you mean signers?",
		signed + "exempt: [users, '!bob']":                                    "exclusions are not supported",
		signed + "exceptions: [{id: CVE-1-1}]":                                "because the rule has no severity",
		limited + "exceptions: [{}]":                                          "exceptions[0].id: missing",
		limited + "exceptions: [{id: 'sha256:a'}]":                            "expected the full digest",
		limited + "exceptions: [{id: CVE-1-1, reason: x}]":                    "until: missing",
		limited + "exceptions: [{id: CVE-1-1, reason: x, until: 01.02.2027}]": "expected a date",
		limited + "exceptions: [{id: CVE-1-1, until: 2999-01-01}]":            "reason: missing",
		limited + "exceptions: [{id: CVE-1-1, until: 2999-01-01, reason: x, repositories: []}]": "repositories: missing",
		limited + "exceptions: [{id: CVE-1-1, until: 2999-01-01, reason: x, repository: a}]":    "unknown key",
	} {
		_, err := loadPullRule(t, keys, "")
		assert.ErrorContains(t, err, want, keys)
	}
	_, err := config.Load(file(t, embedded+"policy: {pull: [{name: a, repositories: [a], severity: high, grace: 1d, mode: report}]}"))
	require.ErrorContains(t, err, "pull rules need policy.access")
	const entry = "{name: a, file: ../formats/signature/testdata/cosign.pub}"
	_, err = config.Load(file(t, embedded+"signatures: ["+entry+", "+entry+"]"))
	require.ErrorContains(t, err, "signatures[1].name: bad value")
}

func TestExceptionsThatCannotMatch(t *testing.T) {
	for keys, want := range map[string]string{
		"id: CVE-2021-44228, repositories: [allowed]":                  "allowed matches none of the rule's repositories",
		"id: CVE-2021-44228, repositories: ['test/**']":                "test/** matches none",
		"id: CVE-2021-44228.":                                          "no vulnerability has the name",
		"id: CVE-21-44228":                                             "no vulnerability has the name",
		"id: GHSA-jfh8-c2jp-5v3q.":                                     "no vulnerability has the name",
		"id: cve-2021-44228, repositories: [prod/a, '**/a', 'prod/*']": "",
		"id: 'RHSA-2021:5128', repositories: ['{prod,test}/a']":        "",
	} {
		s, err := loadPullRule(t, "severity: high, grace: 1d, mode: report, exceptions: [{until: 2999-01-01, reason: a, "+keys+"}]", "")
		require.NoError(t, err, keys)
		warnings := strings.Join(s.Warnings, "\n")
		assert.Equal(t, want != "", strings.Contains(warnings, "exceptions[0]"), keys)
		assert.Contains(t, warnings, want, keys)
	}
}

func TestRuleThatCanCheckNothingIsRefused(t *testing.T) {
	load := func(sections, rule string) error {
		_, err := config.Load(file(t, embedded+sections+`
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], scan: ["robot:scanner"]}]
  pull: [{name: gate, severity: high, grace: 0, `+rule+`}]
`))
		return err
	}
	const cache, everything = "\nmirror: {only: true, registries: [docker.io, ghcr.io]}", `mode: enforce, repositories: ["**"]`
	require.ErrorContains(t, load(cache, everything), "mode: report, which refuses nothing, or add a pattern such as docker.io/**")
	require.NoError(t, load(cache, `mode: report, repositories: ["**"]`))
	require.NoError(t, load(cache, `mode: enforce, repositories: ["**", "ghcr.io/a/**"]`))
	require.NoError(t, load("\nmirror: {registries: [docker.io]}", everything))
	require.NoError(t, load(cache+"\nfollow: [{name: hq, url: 'https://hq.example.org'}]", everything))
}
