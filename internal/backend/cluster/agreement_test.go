package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

func TestDisagreements(t *testing.T) {
	machines := []problem.Machine{{Name: "reg1"}, {Name: "reg2"}, {Name: "reg3"}}
	report := func(secret, prefix string) Report {
		return Report{Settings: map[string]Setting{"secret": {Value: secret, IsRequired: true}, "prefix": {Value: prefix}}}
	}
	require.Empty(t, disagreements(machines, []Report{report("a", ""), {}, report("a", "")}), "an earlier version reports no settings")

	problems, notices := problem.SplitNotices(disagreements(machines, []Report{report("", "a"), report("", "b"), report("hash", "a")}))
	require.Len(t, problems, 1)
	require.Equal(t, `The setting secret has one value on "reg1" and "reg2", and another on "reg3".`, problems[0].Cause)
	require.Len(t, notices, 1)
	require.Contains(t, notices[0].Cause, "prefix")
}
