package groups

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// errOwnerChanged is the error of a write that has reached the previous owner of its key.
var errOwnerChanged = fmt.Errorf("%w: the nodes of the group changed during the write; try again", elliptics.ErrNoRoute)

// checkWritable refuses to divert anything but a chunk.
func (p *placement) checkWritable(v *view, id wire.ID, isChunk bool) error {
	if err := p.checkConnected(v, "write", id); err != nil {
		return err
	}
	if remote := v.missingOwner(id); remote != "" && !isChunk {
		return &elliptics.Error{Op: "write", Group: p.group, Remote: remote, Key: id, Err: errOwnerMissing}
	}
	return nil
}

// confirmWrite returns nil if a write that was sent with the view v may be acknowledged. It sends
// requests only if the write may have missed the owner of its key.
func (p *placement) confirmWrite(ctx context.Context, v *view, id wire.ID, isChunk bool) error {
	written, _ := v.routes.Owner(id)
	isDiverted := v.missingOwner(id) != ""
	if !isDiverted && p.mayHaveMissedJoin(v) {
		latest, err := p.refresh(ctx)
		if err != nil {
			return err
		}
		owner, _ := latest.routes.Owner(id)
		isDiverted = owner != written || latest.missingOwner(id) != ""
	}
	if !isDiverted {
		return nil
	}
	if err := p.voidScans(ctx, v, written); err != nil {
		return err
	}
	if !isChunk {
		return &elliptics.Error{Op: "write", Group: p.group, Remote: written.Remote, Key: id, Err: errOwnerChanged}
	}
	return nil
}

// mayHaveMissedJoin reports whether v is so old, as after a pause of the process, that the
// propagation window of a later ring change may be about to end. The lower limit keeps a very short
// checktimeout from causing a refresh for every write.
func (p *placement) mayHaveMissedJoin(v *view) bool {
	return p.usesMarkers && p.now().Sub(v.readAt) > max(p.dualWriteWindow(), time.Second)
}

// voidScans follows a write that was diverted to the given node. It logs a ring change that is
// newer than every scan that may have missed the write, unless the log has one.
func (p *placement) voidScans(ctx context.Context, v *view, written elliptics.BackendRef) error {
	journal, err := readLog(ctx, p.session.WithBackend(written), p.logKey)
	if err != nil {
		return fmt.Errorf("could not read the topology log of the group: %w", err)
	}
	if err := p.lock.LockContext(ctx); err != nil {
		return err
	}
	defer p.lock.Unlock()
	p.log.merge(journal)
	p.discardBeforeLoss()
	lastScan := max(p.log[entryScanning].Timestamp, p.log[entryBalanced].Timestamp)
	if p.log[entryChanged].Timestamp > lastScan {
		return nil
	}
	_, err = p.record(ctx, v, p.changeEntries(v)...)
	return err
}
