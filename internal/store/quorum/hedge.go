package quorum

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Chunk reads are hedged requests. A chunk is first read from a single group. If that group fails,
// the next group is tried at once. If the group is merely slow, the next group is queried as well,
// and the first answer wins. An unresponsive group therefore delays only one read, and then stays
// at the end of the read order for the duration of slowPenalty.
const (
	// A hedged read, which is a second request to another group, is sent when the first request has
	// taken hedgeFactor times the average duration of recent reads. This delay is kept between
	// hedgeMin and hedgeMax. High load slows all reads and so raises the average, which keeps
	// hedged reads rare.
	hedgeFirst  = 250 * time.Millisecond // the hedging delay until the average read time is known
	hedgeMin    = 50 * time.Millisecond
	hedgeMax    = time.Second
	hedgeFactor = 4
	// maxHedges is the maximum number of reads that are hedged at once; further ones wait for a
	// slot. There is a limit because more requests do not help when all groups are slow.
	maxHedges = 16
)

// verifiedRange is a part of a chunk whose checksums have been verified.
type verifiedRange struct {
	value kv.Value
	data  []byte
	table format.ChunkTable
}

// ReadBlocks reads and verifies bytes [from, to) of chunk n of an extent. The chunk has dataSize
// bytes of data. The range must begin at the start of a block, and end at the end of a block or of
// the chunk. If no group can return the bytes, the error is a *Error.
//
// The returned bytes belong to the Value, which the caller must release. The returned table holds
// the chunk's block checksums. A later call for the same chunk can pass it as knownTable, which is
// otherwise nil, to avoid reading the chunk's header again.
func (gs *Groups) ReadBlocks(ctx context.Context, id format.ContentID, n, dataSize, from, to int, knownTable *format.ChunkTable) (kv.Value, []byte, format.ChunkTable, error) {
	groups := gs.IDs
	errs := make([]error, len(groups))
	if len(groups) == 1 {
		v, data, t, err := gs.readBlocksFrom(ctx, groups[0], id, n, dataSize, from, to, knownTable)
		if err == nil || ctx.Err() != nil {
			return v, data, t, err
		}
		errs[0] = err
		gs.Failed(groups[0], fmt.Errorf("chunk %s:%d: %w", id, n, err))
		gs.failedQuorum(ctx, &gs.counts.readFailures, errs)
		return kv.Value{}, nil, format.ChunkTable{}, &Error{Need: 1, Groups: groups, Errs: errs}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan Answer[verifiedRange], len(groups))
	order := gs.health.order(id, n)
	asked := 0
	running := 0
	ask := func() {
		at := order[asked]
		asked, running = asked+1, running+1
		gs.Tasks.Begin()
		go func() {
			defer gs.Tasks.End()
			begun := time.Now()
			v, data, t, err := gs.readBlocksFrom(ctx, groups[at], id, n, dataSize, from, to, knownTable)
			switch {
			case err == nil:
				gs.health.read(at, to-from, time.Since(begun))
			case ctx.Err() == nil:
				gs.health.read(at, 0, time.Since(begun))
			}
			answers <- Answer[verifiedRange]{Index: at, Value: verifiedRange{v, data, t}, err: err}
		}()
	}
	// Release the buffers of the requests that are still in flight.
	defer func() {
		if running == 0 {
			return
		}
		gs.Tasks.Begin()
		go func() {
			defer gs.Tasks.End()
			for range running {
				a := <-answers
				a.Value.value.Release()
			}
		}()
	}()
	ask()
	hedge := time.NewTimer(gs.health.hedgeAfter())
	defer hedge.Stop()
	hedged := 0 // the number of groups that had been queried before the latest hedged read was sent
	sendHedge := func() {
		if asked == len(order) {
			return
		}
		gs.groupCounts[order[asked-1]].hedged.Add(1)
		hedged = asked
		ask()
		hedge.Reset(gs.health.hedgeAfter())
	}
	var slots chan<- struct{} // nil unless the read is waiting for a slot
	var lost []uint32
	for running > 0 {
		select {
		case a := <-answers:
			running--
			if a.err == nil {
				for _, at := range order[:hedged] {
					if at != a.Index && errs[at] == nil {
						gs.health.slowChunkRead(at)
					}
				}
				if len(lost) > 0 {
					gs.repairChunkLater(id, n, dataSize, groups[a.Index], lost)
				}
				return a.Value.value, a.Value.data, a.Value.table, nil
			}
			if ctx.Err() != nil {
				return kv.Value{}, nil, format.ChunkTable{}, context.Cause(ctx)
			}
			if kv.IsLost(a.err) {
				lost = append(lost, groups[a.Index])
			}
			gs.reportDamage(Replica{groups[a.Index], format.FlagsChunk, format.ChunkKey(id, n)}, a.err)
			errs[a.Index] = a.err
			gs.Failed(groups[a.Index], fmt.Errorf("chunk %s:%d: %w", id, n, a.err))
			if asked < len(order) {
				ask()
			}
		case <-hedge.C:
			if hedged > 0 {
				sendHedge() // A read keeps its slot, or reads could wait for each other's slots.
			} else if asked < len(order) {
				slots = gs.health.hedges
			}
		case slots <- struct{}{}:
			slots = nil
			defer func() { <-gs.health.hedges }()
			sendHedge()
		}
	}
	gs.failedQuorum(ctx, &gs.counts.readFailures, errs)
	return kv.Value{}, nil, format.ChunkTable{}, &Error{Need: 1, Groups: groups, Errs: errs}
}
