package db

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

var listNearlyFull = problem.Define("list-nearly-full", problem.Notice)

// LengthProblems reports the lists and ledgers that will soon be too long to compact or repair.
func (db *DB) LengthProblems(context.Context) (found []problem.Problem, _ error) {
	lists := db.records.NearlyFullLists()
	for _, key := range slices.Sorted(maps.Keys(lists)) {
		length := fmt.Sprintf("has %d%% of the length up to which it can be compacted and repaired.", lists[key])
		scope, isLedger := strings.CutPrefix(key, "ledger:")
		switch {
		case !isLedger:
			found = append(found, listNearlyFull.New(fmt.Sprintf("The list %q %s", key, length),
				"Push new images to other repositories, and delete those that you no longer need."))
		case db.hasQuota(scope):
			found = append(found, listNearlyFull.New(fmt.Sprintf("The list of the images under the quota of %s %s", scope, length),
				"Delete images, or replace the quota with several narrower ones and reload the registry."))
		}
	}
	return found, nil
}

// hasQuota reports whether the rules still have a scope, given as by policy.Scope.String.
func (db *DB) hasQuota(scope string) bool {
	scopes := db.Rules().Scopes(strings.TrimSuffix(scope, "/"))
	return slices.ContainsFunc(scopes, func(s policy.Scope) bool { return s.String() == scope })
}
