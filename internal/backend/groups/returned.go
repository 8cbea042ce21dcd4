package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A disk that seems to be replaced may only be late. For example, dnet_ioserv starts its backends
// in parallel, so an added, empty disk answers while the old one still loads its index.
//
// With several groups, a process has recorded a loss by then (replacementEntries). If the old disk
// answers beside the new one, the two have every acknowledged write, so the loss is canceled: the
// entries that it has voided are logged again, and the new disk counts as a node that has joined.
//
// A single group records no loss. It refuses writes instead, so that the new disk never has a
// record that the old one lacks.

// cancelLoss cancels the latest loss if an old disk has returned, and returns the resulting view.
// Called with p.lock held.
func (p *placement) cancelLoss(ctx context.Context, v *view) *view {
	voided := p.voidedEntries(v)
	if len(voided) == 0 {
		return v
	}
	// The timestamps depend only on the loss, so a slow process cannot undo any later entry.
	entries := repeatAfter(p.log[entryLost], voided)
	// The old and the new disks have each owned all keys, so any missing disk may have any record.
	change := slices.Concat(v.pending, p.changeEntries(v), []format.ListEntry{p.entry(entryUnknownRing, "")})
	earliest := p.log[entryLost].Timestamp + format.Timestamp(len(entries)) + 1
	for _, e := range change {
		e.Timestamp = max(e.Timestamp, earliest)
		entries = append(entries, e)
	}
	errs := p.append(ctx, v.backends, p.logKey, topologyKey, entries)
	if !slices.Contains(errs, nil) {
		v.readErr = fmt.Errorf("a disk has returned, and that could not be recorded: %w", errors.Join(errs...))
		return v
	}
	return p.buildView(ctx, cachedLogs)
}

// voidedEntries returns the entries of the old disks that answer beside their supposed replacement.
// Such a disk is listed in its own log, and has missed the latest loss, but nothing before it.
// Called with p.lock held.
func (p *placement) voidedEntries(v *view) topologyLog {
	loss := p.log[entryLost]
	before, err := strconv.ParseInt(string(loss.Value), 10, 64)
	if err != nil || p.connectedLoss() != loss.Timestamp {
		return nil // the loss is certain, or the new disks are gone
	}
	voided := make(topologyLog)
	for ref, id := range v.firstIDs() {
		nodeLog := p.nodeLogs[ref]
		missedOnlyLoss := nodeLog[entryLost].Timestamp < loss.Timestamp && nodeLog.newest() >= format.Timestamp(before)
		if missedOnlyLoss && nodeLog[idEntry(id)].Type == format.ListAdd {
			for _, e := range nodeLog {
				voided.apply(e)
			}
		}
	}
	since := voided[entryLost].Timestamp
	maps.DeleteFunc(voided, func(_ string, e format.ListEntry) bool {
		return e.Timestamp <= since || e.Timestamp >= loss.Timestamp
	})
	return voided
}

// errOnlySubstitutes is the error of a write to a single group that runs without any of its disks.
var errOnlySubstitutes = fmt.Errorf("%w: the group has only new disks", elliptics.ErrNoRoute)

// hasOnlySubstitutes reports whether the group has connected disks, but all of its known disks are
// missing. Called with p.lock held.
func (p *placement) hasOnlySubstitutes(v *view) bool {
	isKnown := func(pl elliptics.Place) bool { return p.log[idEntry(pl.ID)].Type != 0 }
	return len(v.backends) > 0 && len(v.missingIDs) > 0 && !slices.ContainsFunc(v.routes.Places(), isKnown)
}
