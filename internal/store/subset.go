package store

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Subset returns a view of the store that consists of the given groups, and that only lets data be
// added (see kv.Subset). Each of its operations needs all of these groups. Its reads see every
// acknowledged write only if the groups form a read quorum. It logs nothing. The caller must close
// it before it closes s.
func (s *Records) Subset(groups quorum.SyncStates) (*Records, error) {
	ids := slices.DeleteFunc(slices.Clone(s.groups.IDs), func(g uint32) bool {
		_, included := groups[g]
		return !included
	})
	opt := s.opt
	opt.AllGroups = true
	opt.Clock = s.clock
	opt.Logger = nil
	opt.Tasks = nil
	return New(kv.NewSubset(s.groups.Store, ids), opt)
}
