package server_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestNearlyFullLedgerIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	r := configFile{more: `policy: {quotas: [{name: q, prefix: team, bytes: 1GiB}]}`}.start(t)
	records := r.Storage().Store()
	for batch := range 27 {
		ts := records.Now()
		entries := make([]format.ListEntry, 1000)
		for i := range entries {
			entries[i] = format.Add(fmt.Sprintf("tteam/%02d:%01991d", batch, i), ts)
		}
		require.NoError(t, records.Append(t.Context(), "ledger:team/", entries...))
	}
	pushImage(t, r.url, "", "team/app", "1")
	r.status().Rehearse(t, "list-nearly-full", func(p problem.Problem) {
		require.Contains(t, p.Cause, "the quota of team/ has 82%")
		r.reloadWith("prefix: team", "prefix: team/app")
	})
}
