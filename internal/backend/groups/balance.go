package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Nodes implements kv.Placer.
func (s *KV) Nodes(group uint32) (remotes []string) {
	for _, pl := range s.placements[group].client.Routes(group).Places() {
		if !slices.Contains(remotes, pl.Backend.Remote) {
			remotes = append(remotes, pl.Backend.Remote)
		}
	}
	return remotes
}

// Outage implements kv.Placer.
func (s *KV) Outage(ctx context.Context, group uint32) (kv.Outage, error) {
	v, err := s.placements[group].view(ctx)
	if err != nil {
		return kv.Outage{}, err
	}
	gaps := kv.Outage{Nodes: len(v.missing)}
	const step = 256 / kv.OutageSamples
	for i := range kv.OutageSamples {
		if v.missingOwner(wire.ID{byte(i*step + step/2)}) != "" {
			gaps.Keys |= 1 << i
		}
	}
	return gaps, nil
}

// CheckBalanced implements kv.Placer.
func (s *KV) CheckBalanced(ctx context.Context, group uint32) error {
	v, err := s.placements[group].refresh(ctx)
	if err != nil {
		return err
	}
	return v.checkBalanced()
}

// HasSeveralNodes implements kv.Placer.
func (s *KV) HasSeveralNodes(group uint32) bool { return len(s.client.Backends(group)) > 1 }

// ScanIsDue implements kv.Placer.
func (s *KV) ScanIsDue(ctx context.Context, group uint32) bool {
	v, err := s.placements[group].view(ctx)
	return err == nil && v.scanIsDue && v.propagating == 0
}

// AwaitsMerge implements kv.Placer.
func (s *KV) AwaitsMerge(ctx context.Context, group uint32) bool {
	v, err := s.placements[group].view(ctx)
	return err == nil && v.awaitsMerge
}

// MarkUnbalanced implements kv.Placer.
func (s *KV) MarkUnbalanced(ctx context.Context, group uint32) error {
	p := s.placements[group]
	if err := p.lock.LockContext(ctx); err != nil {
		return err
	}
	defer p.lock.Unlock()
	v := p.update(ctx, freshLogs)
	if !p.log.isBalanced() {
		return nil
	}
	balanced := p.log[entryBalanced]
	// A change with the same timestamp cancels entryBalanced. Unlike a later one, it starts no
	// propagation window, and does not void the scan that has found the record.
	_, err := p.record(ctx, v,
		datedEntry(entryChanged, string(balanced.Value), balanced.Timestamp),
		datedEntry(entryUnknownRing, "", balanced.Timestamp+1))
	return err
}

// BeginScan implements kv.Placer.
func (s *KV) BeginScan(ctx context.Context, group uint32) (kv.Scan, error) {
	p := s.placements[group]
	if err := p.lock.LockContext(ctx); err != nil {
		return kv.Scan{}, err
	}
	defer p.lock.Unlock()
	v, err := p.recordPending(ctx)
	if err != nil {
		return kv.Scan{}, err
	}
	if v.readErr != nil || len(v.missing) > 0 || v.propagating > 0 || len(v.backends) == 0 {
		return kv.Scan{}, v.checkBalanced()
	}
	begun, err := p.announceScan(ctx, v)
	return kv.Scan{Group: group, Begun: begun, RingEpoch: p.ringEpoch}, err
}

// announceScan logs the beginning of a scan on every node, and returns the entry's timestamp.
// Called with p.lock held.
func (p *placement) announceScan(ctx context.Context, v *view) (format.Timestamp, error) {
	// Scans share an entry until something else is logged, so that retries do not grow the log.
	e := p.log[entryScanning]
	isUsed := e.Timestamp <= max(p.log[entryBalanced].Timestamp, p.log[entryChanged].Timestamp)
	if isUsed || e.Timestamp < p.log.newest() {
		e = p.entry(entryScanning, "")
	}
	lacking := slices.DeleteFunc(slices.Clone(v.backends), func(ref elliptics.BackendRef) bool {
		return p.nodeLogs[ref][entryScanning].Timestamp == e.Timestamp
	})
	for _, err := range p.append(ctx, lacking, p.logKey, topologyKey, []format.ListEntry{e}) {
		refusesChunksToo := kv.IsNoSpace(err) || errors.Is(err, wire.ErrReadOnly)
		if err != nil && !refusesChunksToo {
			return 0, fmt.Errorf("could not update the topology log of a node: %w: %w", err, kv.ErrDegraded)
		}
	}
	return e.Timestamp, nil
}

var errChangedMeanwhile = fmt.Errorf("nodes have joined or left in the meantime; run the command again: %w", kv.ErrDegraded)

// EndScan implements kv.Placer.
func (s *KV) EndScan(ctx context.Context, scan kv.Scan) error {
	p := s.placements[scan.Group]
	p.lock.Lock()
	defer p.lock.Unlock()
	v := p.update(ctx, freshLogs)
	sawAllNodes := v.readErr == nil && len(v.missing) == 0 && p.ringEpoch == scan.RingEpoch
	if !sawAllNodes || p.log[entryChanged].Timestamp >= scan.Begun {
		return errChangedMeanwhile
	}
	// The result dates from the beginning of the scan. A concurrent ring change therefore wins,
	// however long this process pauses here.
	entries := []format.ListEntry{datedEntry(entryBalanced, v.fingerprint, scan.Begun), datedEntry(entryVerified, "", scan.Begun)}
	if v.syncState.InSync { // nodes that have joined an in-sync group are in sync too
		entries = append(entries, p.markEntries(v, inSyncMark, v.syncState.GroupCount)...)
	}
	v, err := p.record(ctx, v, entries...)
	if err != nil {
		return err
	}
	return v.checkBalanced()
}
