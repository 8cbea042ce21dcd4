package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestCheckRules(t *testing.T) {
	retention := func(keys string) string {
		return "policy: {retention: [{name: a, repositories: ['**'], tags: ['*'], bytes: 1GiB, " + keys + "}]}"
	}
	immutable := func(keys string) string { return "policy: {immutable: [{name: a, " + keys + "}]}" }
	for text, want := range map[string]string{
		retention("newest: "):               "retention[0].newest: has no value",
		retention("newestimages: ~"):        "retention[0].newestimages: has no value",
		retention("pushed: null"):           "retention[0].pushed: has no value",
		retention("pulled: "):               "retention[0].pulled: has no value",
		retention("untagged: "):             "retention[0].untagged: has no value",
		retention("except: "):               "retention[0].except: has no value",
		retention("<<: {except: }"):         "retention[0].except: has no value",
		retention("except: ''"):             "retention[0].except: has no value",
		retention("except: ['release-.*']"): "retention[0].except: bad value",

		immutable("repositories: [a], tags: ['v*'], except: "): "immutable[0].except: has no value",
		immutable("repositories: [a], tags: ['v.*']"):          "immutable[0].tags: bad value",
		immutable("repositories: ['{a,A}'], tags: ['v*']"):     "immutable[0].repositories: bad value",

		retention("except: []"):                "",
		retention("except: '{v*, release-*}'"): "",

		"policy: {quotas: [{name: a, tags: 1, repositories: ['{a,A}']}]}": "",
	} {
		s := mustLoad(t, embedded+text+"\n")
		_, reloadErr := s.Reread()
		_, planErr := s.Propose(text)
		for _, err := range []error{s.CheckRules(), reloadErr, planErr} {
			if want == "" {
				require.NoError(t, err, text)
			} else {
				require.ErrorContains(t, err, want, text)
			}
		}
	}
}

func TestVariableRemovesKeyOfRule(t *testing.T) {
	path := file(t, embedded+"policy: {retention: [{name: a, repositories: [a], tags: ['*'], newest: 1, pulled: 2d}]}\n")
	check := func() error {
		s, err := config.Load(path)
		require.NoError(t, err)
		return s.CheckRules()
	}
	t.Setenv("REGISTRY_POLICY_RETENTION_0_PULLED", "null")
	require.NoError(t, check())
	t.Setenv("REGISTRY_POLICY_RETENTION", "[{name: a, repositories: [a], tags: ['*'], newest: 1, except: }]")
	require.ErrorContains(t, check(), "REGISTRY_POLICY_RETENTION: policy.retention[0].except: has no value")
}
