package config_test

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// A proposal gives the same policy as loading the file.
func TestProposalMeansTheSameAsTheFile(t *testing.T) {
	const base = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"
	for _, text := range []string{
		"", "policy:", "policy: {access: }", "proxy: {remoteurl: 'https://example.com'}",
		"policy: {immutable: [{name: True, repositories: a b, tags: [1.10, 007, 20260101.1, \"null\", 2026-01-01]}]}",
		"log: {fields: &base {repositories: [a]}}\npolicy: {quotas: [{<<: *base, name: a, bytes: 1GiB}]}",
		"signatures: [{name: a, file: /a.pub}]\npolicy:\n  access: []\n  pull:\n    - name: a\n      repositories: a\n      signers: a\n      mode: report",
	} {
		name := file(t, base+text)
		settings, err := config.Load(name)
		require.NoError(t, err)
		proposal, err := config.ReadProposal(name)
		require.NoError(t, err)
		proposed, err := settings.Propose(proposal.Text)
		require.NoError(t, err, proposal.Text)
		require.Equal(t, settings.Policy, proposed.Policy, proposal.Text)
		require.Equal(t, settings.Config.Signatures, proposed.Signatures, proposal.Text)
	}
}

func TestProposalHasOnlyThePolicy(t *testing.T) {
	t.Setenv("REGISTRY_HTTP_ADR", "a mistake of this machine")
	name := file(t, `
http: {secret: s3cr3t, draintimeout: "${DRAIN}"}
policy: # s3cr3t
  # s3cr3t
  groups:
    leads: [alice] # s3cr3t
`)
	proposal, err := config.ReadProposal(name)
	require.NoError(t, err)
	require.Equal(t, `policy: {"groups": {"leads": ["alice"]}}`+"\n", proposal.Text)
	require.Equal(t, name+":6: policy.groups.leads: wrong", proposal.InFile("policy.groups.leads: wrong"))

	require.NoError(t, os.WriteFile(name, []byte("version: 0.1\npolcy: {}"), 0o600))
	_, err = config.ReadProposal(name)
	require.ErrorContains(t, err, name+":2: polcy: unknown key")
}

func TestProposalGetsTheVariablesOfTheRegistry(t *testing.T) {
	t.Setenv("REGISTRY_POLICY_QUOTAS_0_TAGS", "7")
	settings := mustLoad(t, "version: 0.1\nstorage: {elliptics: {embedded: /data}}\npolicy: {quotas: [{name: a, prefix: a}]}")
	proposed, err := settings.Propose("policy: {quotas: [{name: b, prefix: b, tags: 1}]}")
	require.NoError(t, err)
	require.Equal(t, int64(7), proposed.Policy.Quotas[0].Tags)
	require.Equal(t, "a", settings.Config.Policy.Quotas[0].Name)
}

// Each mistake could list or compare all known names. The test counts the allocated bytes, because
// it cannot assert a time.
func TestManyUnknownNamesAreRefusedCheaply(t *testing.T) {
	settings := mustLoad(t, "version: 0.1\nstorage: {elliptics: {embedded: /data}}")
	many := func(format string) string {
		var list []string
		for i := range 1000 {
			list = append(list, fmt.Sprintf(format, i))
		}
		return strings.Join(list, ", ")
	}
	groups, unknown := many("known-group-of-the-company-%d: ['robot:a']"), many("'group:%d'")
	for _, proposal := range []string{
		"policy: {groups: {" + groups + "}, access: [{name: a, admin: [" + unknown + "]}]}",
		"policy: {groups: {" + groups + "}, access: [], pull: [{exempt: [" + unknown + "]}]}",
		"signatures: [" + many("{name: known-signer-of-the-company-%d, file: a}") + "]\npolicy: {access: [], pull: [{signers: [" + many("s%d") + "]}]}",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := settings.Propose(proposal)
		runtime.ReadMemStats(&after)
		require.ErrorContains(t, err, "known are known-")
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(60<<20))
	}
}

func TestProposalNeedsAccessRulesForAnIssuer(t *testing.T) {
	const (
		base = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\nhttp: {host: 'https://r.example'}\n" +
			"auth: {oidc: [{name: a, issuer: 'https://i.example', audience: r}]}\n"
		rules = "policy: {access: []}"
		want  = "auth.oidc: requires policy.access"
	)
	_, err := config.ReadProposal(file(t, base))
	require.ErrorContains(t, err, ":4: "+want, "the file has the issuer")

	settings := mustLoad(t, base+rules)
	_, err = settings.Propose("policy: {}")
	require.ErrorContains(t, err, want, "the registry has the issuer")

	proposal, err := config.ReadProposal(file(t, base+rules))
	require.NoError(t, err)
	_, err = settings.Propose(proposal.Text)
	require.NoError(t, err)
}
