package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

// RingHasReturned implements kv.Placer.
func (s *KV) RingHasReturned(ctx context.Context, group uint32) bool {
	v, err := s.placements[group].view(ctx)
	return err == nil && v.ringReturned && v.propagating == 0
}

// BeginScan implements kv.Placer.
func (s *KV) BeginScan(ctx context.Context, group uint32) (scan kv.Scan, err error) {
	p := s.placements[group]
	if _, err := p.viewForWrite(ctx); err != nil {
		return scan, err
	}
	v, err := p.refresh(ctx)
	if err != nil {
		return scan, err
	}
	if v.readErr != nil || len(v.missing) > 0 || v.propagating > 0 || len(v.backends) == 0 {
		return scan, v.checkBalanced()
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	return kv.Scan{Group: group, Routes: v.fingerprint, Newest: p.log[entryChanged].Timestamp}, nil
}

var errChangedMeanwhile = fmt.Errorf("nodes have joined or left in the meantime; run the command again: %w", kv.ErrDegraded)

// EndScan implements kv.Placer.
func (s *KV) EndScan(ctx context.Context, scan kv.Scan) error {
	p := s.placements[scan.Group]
	p.lock.Lock()
	defer p.lock.Unlock()
	v := p.update(ctx, true)
	same := func() bool {
		return v.readErr == nil && v.fingerprint == scan.Routes && len(v.missing) == 0 && p.log[entryChanged].Timestamp == scan.Newest
	}
	if !same() {
		return errChangedMeanwhile
	}
	entries := []format.ListEntry{p.entry(entryBalanced, v.fingerprint)}
	if v.syncState.InSync { // nodes that have joined an in-sync group are in sync too
		entries = append(entries, p.markEntries(v, inSyncMark, v.syncState.GroupCount)...)
	}
	v, err := p.record(ctx, v, entries...)
	if err != nil {
		return err
	}
	if !same() {
		// Another process has just logged a ring change, so the group must not count as balanced.
		// But that entry's timestamp may be older than the entryBalanced entry written above, which
		// would then win. Log the change again, with a newer timestamp.
		_, err := p.record(ctx, v, p.changeEntries(v)...)
		return errors.Join(errChangedMeanwhile, err)
	}
	return v.checkBalanced()
}
