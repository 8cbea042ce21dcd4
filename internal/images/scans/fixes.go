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

// recordFixes returns the map for Report.FixSeen, and adds the report's new fixes to db.FixesList.
// previous is the image's last report. If concurrent scans add a fix, the later time wins.
func (s *Store) recordFixes(ctx context.Context, report *scan.Report, previous *Report) (map[string]time.Time, error) {
	known, err := s.records.List(ctx, db.FixesList)
	if err != nil {
		return nil, err
	}
	ofDistribution := make(map[string]bool)
	for _, p := range report.Packages {
		if slices.Contains(distributionTypes, p.Type) {
			ofDistribution[p.Name] = true
		}
	}
	type findingKey struct{ id, pkg string }
	previousFix := make(map[findingKey]string)
	for _, f := range previous.Findings {
		previousFix[findingKey{f.ID, f.Package}] = f.Fix
	}
	now := s.records.Now()
	seen := make(map[string]time.Time)
	added := make(map[string]format.ListEntry)
	for _, f := range report.Findings {
		if f.Fix == "" {
			continue
		}
		keys := fixKeys(&f, ofDistribution[f.Package])
		first := earliest(known, keys, now)
		legacy := earliest(known, legacyKeys(&f), now)
		switch fix, wasFound := previousFix[findingKey{f.ID, f.Package}]; {
		case fix != "":
			// A rescan never restarts the period, even if the advisory now names another version.
			first = min(first, format.Timestamp(previous.FixSeen[f.ID].UnixNano()))
		case !wasFound && first == now && legacy < now:
			// This image may be a rebuild of one that an earlier version refused. The date may also
			// belong to another distribution, so do not pass it on to other images.
			first = legacy
			keys = nil
		}
		for _, key := range slices.DeleteFunc(keys, known.Has) {
			added[key] = format.Add(key, first)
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
