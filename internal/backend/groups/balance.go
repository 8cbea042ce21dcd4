package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Nodes implements replica.Placer.
func (s *Store) Nodes(group uint32) (remotes []string) {
	for _, pl := range s.places[group].client.Routes(group).Places() {
		if !slices.Contains(remotes, pl.Backend.Remote) {
			remotes = append(remotes, pl.Backend.Remote)
		}
	}
	return remotes
}

// Gaps implements replica.Placer.
func (s *Store) Gaps(ctx context.Context, group uint32) (replica.Gaps, error) {
	v, err := s.places[group].view(ctx)
	if err != nil {
		return replica.Gaps{}, err
	}
	gaps := replica.Gaps{Nodes: len(v.missing)}
	const step = 256 / replica.GapSamples
	for i := range replica.GapSamples {
		if v.missingOwner(wire.ID{byte(i*step + step/2)}) != "" {
			gaps.Keys |= 1 << i
		}
	}
	return gaps, nil
}

// Settled implements replica.Placer.
func (s *Store) Settled(ctx context.Context, group uint32) error {
	v, err := s.places[group].refresh(ctx)
	if err != nil {
		return err
	}
	return v.unsettled()
}

// BeginScan implements replica.Placer.
func (s *Store) BeginScan(ctx context.Context, group uint32) (scan replica.Scan, err error) {
	p := s.places[group]
	if _, err := p.ready(ctx); err != nil {
		return scan, err
	}
	v, err := p.refresh(ctx)
	if err != nil {
		return scan, err
	}
	if v.unread != nil || len(v.missing) > 0 || v.young > 0 || len(v.backends) == 0 {
		return scan, v.unsettled()
	}
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	return replica.Scan{Group: group, Routes: v.print, Newest: p.notes[noteChanged].Timestamp}, nil
}

var errChangedMeanwhile = fmt.Errorf("nodes have joined or left in the meantime; run the command again: %w", replica.ErrUnsettled)

// EndScan implements replica.Placer.
func (s *Store) EndScan(ctx context.Context, scan replica.Scan) error {
	p := s.places[scan.Group]
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	v := p.update(ctx, true)
	same := func() bool {
		return v.unread == nil && v.print == scan.Routes && len(v.missing) == 0 && p.notes[noteChanged].Timestamp == scan.Newest
	}
	if !same() {
		return errChangedMeanwhile
	}
	entries := []format.ListEntry{p.entry(noteClean, v.print)}
	if v.memory.Whole { // so are nodes that have joined
		entries = append(entries, p.whole(v, v.memory.Of)...)
	}
	v, err := p.note(ctx, v, entries...)
	if err != nil {
		return err
	}
	if !same() {
		// Another process has noted a change concurrently, possibly with an
		// older timestamp.
		_, err := p.note(ctx, v, p.change(v)...)
		return errors.Join(errChangedMeanwhile, err)
	}
	return v.unsettled()
}
