package quorum

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A group that has missed writes has a record, its gap mark. Each later miss writes a newer
// version. A repair reads the marks before it begins, and afterwards deletes exactly those
// versions, so that a miss in between survives it, whatever the clocks say. No read, vote, or
// removal depends on a mark.

func gapMarkName(group uint32) string { return fmt.Sprint("elliptics-registry:missed:", group) }

// GapMarks maps each group that has missed writes to the version of its mark.
type GapMarks map[uint32]format.Timestamp

// GapMarks reads the marks that any process has saved.
func (gs *Groups) GapMarks(ctx context.Context) (GapMarks, error) {
	if len(gs.IDs) == 1 {
		return nil, nil
	}
	marks := make(GapMarks)
	for _, g := range gs.IDs {
		mark, err := gs.ReadRecord(ctx, gapMarkName(g))
		if err != nil {
			return nil, err
		}
		if mark.Exists() {
			marks[g] = mark.Timestamp
		}
	}
	return marks, nil
}

// SaveGapMarks marks the groups that have missed writes of this process since its last successful
// call. Without such writes, it sends no requests.
func (gs *Groups) SaveGapMarks(ctx context.Context) error {
	for i, g := range gs.IDs {
		counts := &gs.groupCounts[i]
		missed := counts.missed.Load()
		if missed == counts.marked.Load() {
			continue
		}
		if err := gs.SaveGapMark(ctx, g); err != nil {
			return err
		}
		counts.marked.Store(missed)
	}
	return nil
}

// SaveGapMark creates or renews the mark of one group.
func (gs *Groups) SaveGapMark(ctx context.Context, group uint32) error {
	old, err := gs.ReadRecord(ctx, gapMarkName(group))
	if err != nil {
		return err
	}
	version := gs.Clock.Next()
	if old != nil {
		version = max(version, old.Timestamp.Next())
	}
	return gs.writeGapMark(ctx, group, format.StateLive, version)
}

// ClearGapMarks deletes the given marks, except those that have been renewed.
func (gs *Groups) ClearGapMarks(ctx context.Context, marks GapMarks) error {
	for g, version := range marks {
		if err := gs.writeGapMark(ctx, g, format.StateTombstone, version.After()); err != nil {
			return err
		}
	}
	return nil
}

// writeGapMark avoids Groups.Write, which would count the mark itself as another missed write.
func (gs *Groups) writeGapMark(ctx context.Context, marked uint32, state format.State, version format.Timestamp) error {
	mark := Copy{Record: &format.Record{State: state, Timestamp: version, Mtime: version, Name: gapMarkName(marked)}}
	want := gs.Need
	if state == format.StateTombstone {
		want = len(gs.IDs) // No further repair would copy the tombstone to a slow group.
	}
	_, err := AskN(kv.UseReserve(ctx), gs, want, func(ctx context.Context, g uint32) (struct{}, error) {
		err := gs.WriteCopy(ctx, g, mark)
		if kv.IsConflict(err) {
			err = nil
		}
		return struct{}{}, err
	}, nil)
	return err
}
