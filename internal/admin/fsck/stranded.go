package fsck

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const problemMisplaced = "misplaced record"

// findStranded reports each group that counts as balanced although it has a misplaced record. Even
// a dry run marks such a group as unbalanced, so that reads find the record, and garbage collection
// stops trusting an older version of it.
func (r *run) findStranded(ctx context.Context) error {
	p := r.checker.Placer()
	if p == nil {
		return nil
	}
	for _, g := range p.Groups() {
		if p.CheckBalanced(ctx, g) != nil || !p.HasSeveralNodes(g) {
			continue
		}
		r.phase(fmt.Sprintf("group %d: searching", g), "", 0, 0)
		stray, err := store.FindStray(ctx, p, g)
		if err != nil && !kv.IsUnreadable(err) { // noteUnlistable reports an unreadable group.
			return fmt.Errorf("cannot search group %d for misplaced records: %w", g, err)
		}
		if stray != nil {
			r.report(check.Finding{
				Problem: problemMisplaced, Key: stray.ID.String(), Groups: []uint32{g},
				Detail: stray.Remote + " holds at least one record that belongs to another node", Remedy: "run merge",
			})
		}
	}
	return nil
}
