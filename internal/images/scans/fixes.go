package scans

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// distributionTypes are the types of the packages that each Linux distribution fixes separately.
var distributionTypes = []string{"alpm", "apk", "deb", "ebuild", "rpm"}

// fixKeys returns the names of a fix in db.FixesList, one for each name of the vulnerability.
// Reports do not name the distribution, but the fixed version identifies it. A library has only its
// upstream's fix, whichever versions a scanner lists.
func fixKeys(f *scan.Finding, ofDistribution bool) []string {
	if ofDistribution {
		return keysWithSuffix(f, " "+strings.TrimPrefix(f.Fix, "0:")) // the default epoch is optional
	}
	return keysWithSuffix(f, " upstream")
}

// legacyKeys returns the names under which earlier versions stored one date for all fixes.
func legacyKeys(f *scan.Finding) []string { return keysWithSuffix(f, "") }

func keysWithSuffix(f *scan.Finding, suffix string) (keys []string) {
	for _, name := range f.Names() {
		keys = append(keys, strings.ToUpper(name)+suffix)
	}
	return keys
}

// earliest returns the earliest timestamp of the given entries, but at most limit.
func earliest(list *store.List, keys []string, limit format.Timestamp) format.Timestamp {
	for _, key := range keys {
		if e, ok := list.Get(key); ok {
			limit = min(limit, e.Timestamp)
		}
	}
	return limit
}

// fixHistory tells when this registry first saw the fixes in one image's new report.
type fixHistory struct {
	known       *store.List // db.FixesList, which all images share
	now         format.Timestamp
	previous    *Report               // the image's last report
	previousFix map[findingKey]string // the fixed versions in that report; "" if there was no fix
}

type findingKey struct{ id, pkg string }

// firstSeen returns when the fix with the given keys was first seen, and whether that date also
// applies to other images.
func (h *fixHistory) firstSeen(f *scan.Finding, keys []string) (first format.Timestamp, isShared bool) {
	first = earliest(h.known, keys, h.now)
	previousFix, wasReported := h.previousFix[findingKey{f.ID, f.Package}]
	if previousFix != "" {
		// A rescan never restarts the grace period, even if the advisory names another version.
		return min(first, format.Timestamp(h.previous.FixSeen[f.ID].UnixNano())), true
	}
	legacy := earliest(h.known, legacyKeys(f), h.now)
	hasOnlyLegacyDate := first == h.now && legacy < h.now
	if hasOnlyLegacyDate && !wasReported {
		// This image may be a rebuild of one that an earlier version refused. The date may also
		// belong to another distribution, so do not pass it on to other images.
		return legacy, false
	}
	return first, true
}

// recordFixes returns the map for Report.FixSeen, and adds the report's new fixes to db.FixesList.
// previous is the image's last report. If concurrent scans add a fix, the later time wins.
func (s *Store) recordFixes(ctx context.Context, report *scan.Report, previous *Report) (map[string]time.Time, error) {
	known, err := s.records.List(ctx, db.FixesList)
	if err != nil {
		return nil, err
	}
	history := fixHistory{known: known, now: s.records.Now(), previous: previous, previousFix: make(map[findingKey]string)}
	for _, f := range previous.Findings {
		history.previousFix[findingKey{f.ID, f.Package}] = f.Fix
	}
	ofDistribution := make(map[string]bool)
	for _, p := range report.Packages {
		if slices.Contains(distributionTypes, p.Type) {
			ofDistribution[p.Name] = true
		}
	}

	seen := make(map[string]time.Time)
	added := make(map[string]format.ListEntry)
	for _, f := range report.Findings {
		if f.Fix == "" {
			continue
		}
		keys := fixKeys(&f, ofDistribution[f.Package])
		first, isShared := history.firstSeen(&f, keys)
		for _, key := range keys {
			if isShared && !known.Has(key) {
				added[key] = format.Add(key, first)
			}
		}
		if other, ok := seen[f.ID]; !ok || first.Time().Before(other) {
			seen[f.ID] = first.Time().UTC()
		}
	}

	// Append needs the newest entry first.
	entries := slices.SortedFunc(maps.Values(added), func(a, b format.ListEntry) int { return cmp.Compare(b.Timestamp, a.Timestamp) })
	for batch := range slices.Chunk(entries, db.MaxAppendEntries) {
		if err := s.records.Append(ctx, db.FixesList, batch...); err != nil {
			return nil, err
		}
	}
	return seen, nil
}
