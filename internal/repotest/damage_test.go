package repotest

import (
	"go/ast"
	"go/token"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// packagesUsing returns the sorted directories whose code has one of the identifiers. All commands
// count as internal/cli.
func packagesUsing(t *testing.T, names ...string) []string {
	dirs := make(map[string]bool)
	sources(t, func(dir, _ string, _ *token.FileSet, parsed *ast.File) {
		if strings.HasPrefix(dir, "internal/cli/") {
			dir = "internal/cli"
		}
		for n := range ast.Preorder(parsed) {
			if id, ok := n.(*ast.Ident); ok && slices.Contains(names, id.Name) {
				dirs[dir] = true
			}
		}
	})
	return slices.Sorted(maps.Keys(dirs))
}

// A package that asks about a loss must know what it means, and each such package is a chance to
// get that wrong. Any other reader passes the guard, which either fails or notes a gap.
func TestFewPackagesAskAboutALoss(t *testing.T) {
	assert.Equal(t, []string{"internal/admin/fsck", "internal/images/db", "internal/images/integrity", "internal/server/status", "internal/store"},
		packagesUsing(t, "PendingLoss", "Suspension", "MayLackRevocations", "HasCompleteIndex"),
		"call store.Records.CheckComplete or CheckNotSuspended instead")
	assert.Equal(t, []string{"internal/images/integrity", "internal/store"}, packagesUsing(t, "EndLoss", "EndSuspension", "RenewWithoutLoss"))
}

func TestFewPackagesAskAboutConsent(t *testing.T) {
	assert.Equal(t, []string{"internal/admin/fsck", "internal/cli", "internal/images/integrity", "internal/store/check"},
		packagesUsing(t, "DiscardUnreadable"), "only --accept-loss gives consent, and only repairs act on it")
	// Outside of the repairs, this flag only opens a data directory that lacks files.
	assert.Equal(t, []string{"elliptics/node", "internal/admin/fsck", "internal/backend", "internal/cli", "internal/config", "internal/engine", "internal/store/check"},
		packagesUsing(t, "AcceptLoss"))
}
