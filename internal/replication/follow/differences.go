package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// difference describes one mismatch between this registry and the source that clients could notice
// after a failover, such as a missing tag. The status is not "in sync" until every difference has
// been resolved, or acknowledged by an operator.
type difference struct {
	kind    kind
	name    string // the local repository, or the configured pattern, that the difference concerns
	item    string // the part of the repository that differs, such as a tag; may be ""
	message string
	tags    int // how many of the source's tags this registry lacks because of the difference
}

// kind classifies the differences between this registry and the source. When an operator
// acknowledges a difference, the acknowledgment applies only to that kind. A later difference of
// another kind in the same repository is therefore still reported.
type kind string

const (
	kindUnmatched  kind = "unmatched"            // a configured repository or tag pattern matches nothing
	kindUnlistable kind = "not listed"           // the source does not list the repositories of a configured pattern
	kindUnfollowed kind = "not followed"         // a repository cannot be compared
	kindVanished   kind = "vanished"             // the source no longer offers a repository
	kindFailed     kind = "failed"               // a tag or referrer cannot be copied
	kindPaused     kind = "paused"               // a tag was changed locally
	kindPurged     kind = "purged"               // a tag was deleted locally
	kindRevoked    kind = "revoked"              // the source has deleted a signature, which stays here because Options.Deletions is off
	kindServed     kind = "purged at the source" // an image that is served here needs a layer that the source has purged
	// kindExpired means that a local retention rule has deleted tags that the source still serves.
	// It is reported once per repository rather than per tag, because retention keeps deleting
	// further tags, and an operator would have to acknowledge each of them.
	kindExpired  kind = "deleted by retention"
	kindPromoted kind = "promoted"
)

// key returns the name under which a difference is stored in db.FollowDifferencesList and shown to
// the operator.
func (d difference) key() string {
	if d.item == "" {
		return fmt.Sprintf("%s (%s)", d.name, d.kind)
	}
	return fmt.Sprintf("%s %s (%s)", d.name, d.item, d.kind)
}

// These are the states of a stored difference. An entry of db.FollowDifferencesList holds the state
// in its Size field, and the name of the repository or pattern in its Value field.
const (
	open = iota
	acknowledged
)

// maxStoredDifferences limits how many unacknowledged differences from the source are stored.
// Further differences are stored only after some of the stored ones have been resolved, or
// acknowledged by an operator.
const maxStoredDifferences = 10_000

// differences returns the ways in which a local repository differs from the source, according to
// its last comparison.
func (f *Follower) differences(r *repository) (list []difference) {
	add := func(k kind, item, message string, tags int) {
		list = append(list, difference{k, r.name, item, message, tags})
	}
	switch {
	case errors.Is(r.err, errUnlistable):
	case errors.Is(r.err, errVanished):
		add(kindVanished, "", r.err.Error(), 0)
	case r.err != nil:
		add(kindUnfollowed, "", r.err.Error(), 0)
	case r.promoted && len(r.examples) > 0 && !f.failedOver:
		add(kindPromoted, "", "it was promoted, and is not compared with the source", 0)
	}
	for _, item := range slices.Sorted(maps.Keys(r.failures)) {
		add(kindFailed, item, item+": "+r.failures[item].Error(), 0)
	}
	for _, tag := range r.paused {
		add(kindPaused, tag, "paused because it was changed here", 0)
	}
	for _, tag := range r.deleted {
		add(kindPurged, tag, "it was purged here; delete or replace it at the source too", 1)
	}
	if !f.opt.Deletions && r.followed.Load() {
		for _, reference := range slices.Sorted(maps.Keys(r.revoked)) {
			item := "signature " + reference
			add(kindRevoked, item, item+`: the source has revoked it, but it is still valid here; set followdeletions, or "purge" it`, 0)
		}
	}
	if r.expired > 0 {
		add(kindExpired, "", fmt.Sprintf("retention has deleted tags that the source serves: %d, such as %s; "+
			"to copy them again, exclude the repository from all retention rules", r.expired, r.anExpired), r.expired)
	}
	return list
}

// unlistablePatterns returns a difference for each pattern that the last listing has left out.
func (f *Follower) unlistablePatterns() (list []difference) {
	for _, pattern := range slices.Sorted(maps.Keys(f.source.unlistable)) {
		message := f.source.unlistable[pattern].Error() + "; otherwise, remove the pattern, or name its repositories"
		list = append(list, difference{kind: kindUnlistable, name: pattern, message: message})
	}
	return list
}

// newCoverage returns a Coverage of the patterns that the last listing has included.
func (f *Follower) newCoverage() *transfer.Coverage {
	listed := f.selection
	listed.Repositories = slices.DeleteFunc(slices.Clone(listed.Repositories), func(p string) bool { return f.source.unlistable[p] != nil })
	return listed.Coverage()
}

// unmatched returns a difference for each configured pattern that has matched nothing at the
// source.
func unmatched(coverage *transfer.Coverage) (list []difference) {
	repositories, tags := coverage.Unmatched()
	for _, pattern := range repositories {
		list = append(list, difference{kind: kindUnmatched, name: pattern,
			message: "the source offers no selected images; check repositories, tags, and the permissions of the login"})
	}
	for _, pattern := range tags {
		list = append(list, difference{kind: kindUnmatched, name: "**", item: pattern, message: "no tag at the source matches this pattern"})
	}
	return list
}

// report builds the Report after all repositories have been compared, and stores the differences
// that were found. It starts from the differences that the caller passes, such as invalid
// repository names, and adds those of each repository.
func (f *Follower) report(ctx context.Context, all []*repository, differences []difference) (report Report, err error) {
	coverage := f.newCoverage()
	for _, r := range all {
		// A pattern for branches is still correct while all branches have expired.
		mayBeEmpty := f.opt.Retention && r.followed.Load() && !r.vanished
		matches := len(r.examples) > 0 || r.err != nil || mayBeEmpty
		if r.offered.Name != "" && matches {
			coverage.AddRepository(r.offered.Name)
		}
		for _, tag := range r.examples {
			coverage.AddTag(tag)
		}
		differences = append(differences, f.differences(r)...)
		f.describe(r, &report)
	}
	if !f.failedOver {
		differences = slices.Concat(differences, f.unlistablePatterns(), unmatched(coverage))
		report.UnusedTagPatterns = coverage.UnusedTags()
	}
	isAcknowledged, err := f.storeDifferences(ctx, differences)
	if err != nil {
		return report, err
	}
	report.addDifferences(differences, isAcknowledged)
	return report, nil
}

// describe adds the state of one repository to a report: its tag counts, its running downloads, and
// the changes that await confirmation. The repository's differences are added separately.
func (f *Follower) describe(r *repository, report *Report) {
	if r.behind != nil && r.err == nil {
		report.add(&report.Copying, r.name, r.behind.Error())
	}
	if r.promoted && f.failedOver {
		// After a failover, nothing follows the source, so the status must not be "in sync". The
		// repository is therefore only counted, and not stored as a difference, because an operator
		// could acknowledge a difference and make the status "in sync" again.
		report.Promoted++
	}
	if !r.followed.Load() || r.isEmptyOnBothSides() {
		return
	}
	report.Repositories++
	report.Tags += r.tags
	report.Kept += len(r.kept)
	if f.opt.Public != nil && f.opt.Public(r.name) {
		report.Public++
	}
	for _, c := range r.changes {
		if c.held {
			report.add(&report.Held, c.name(r.name), c.describe(f.opt.Deletions))
		} else {
			// A remaining change that is not held back must be a confirmed deletion, which was not
			// applied because Options.Deletions is off. The local tag therefore counts as kept.
			report.Kept++
		}
	}
}

// addDifferences adds each difference to the matching counter of the report, and lists the first
// few differences of each counter in r.Details.
func (r *Report) addDifferences(differences []difference, isAcknowledged map[string]bool) {
	missing, counted := 0, make(map[string]bool)
	for _, d := range differences {
		name := d.name
		if d.item != "" && d.kind != kindFailed && d.kind != kindRevoked {
			name += ":" + d.item
		}
		switch {
		case isAcknowledged[d.key()]:
			r.add(&r.Acknowledged, name, "acknowledged as "+string(d.kind))
		case d.kind == kindPaused:
			r.add(&r.Paused, name, d.message)
		case d.kind == kindPromoted:
			r.add(&r.Promoted, name, d.message)
		case d.tags > 0:
			r.add(&missing, name, d.message)
			r.Missing += d.tags
		case !counted[name]:
			// A repository counts as one problem, even if several of its tags or referrers have
			// failed.
			r.add(&r.Problems, name, d.message)
			counted[name] = true
		}
	}
}

// storeDifferences updates db.FollowDifferencesList, and returns the keys of the acknowledged
// differences. When a difference no longer exists, its acknowledgment is removed too.
func (f *Follower) storeDifferences(ctx context.Context, differences []difference) (isAcknowledged map[string]bool, err error) {
	records, key := f.store.Records(), db.FollowDifferencesList(f.opt.Name)
	list, err := records.List(ctx, key)
	if err != nil {
		return nil, err
	}
	var updates []format.ListEntry
	ts, waiting := records.Now(), 0
	isAcknowledged = make(map[string]bool, len(differences))
	for _, d := range differences {
		switch stored, _ := list.Get(d.key()); {
		case list.Has(d.key()) && stored.Size == acknowledged:
			isAcknowledged[d.key()] = true
			continue
		case waiting == maxStoredDifferences:
			continue
		case !list.Has(d.key()):
			e := format.Add(d.key(), ts)
			e.Value = []byte(d.name)
			updates = append(updates, e)
		}
		isAcknowledged[d.key()] = false
		waiting++
	}
	for e := range list.All() {
		_, exists := isAcknowledged[e.Name]
		r := f.repositories[string(e.Value)]
		if unknown := r != nil && r.isUnsettled(); !exists && (e.Size == open || !unknown) {
			updates = append(updates, format.Drop(e.Name, ts))
		}
	}
	return isAcknowledged, appendAll(ctx, records, key, updates)
}

// Acknowledge accepts the differences from the source that the follower has most recently found in
// the selected repositories, so that they no longer keep the status from being "in sync". If undo
// is true, it withdraws acknowledgments instead. It returns a description of each affected
// difference.
func Acknowledge(ctx context.Context, s *images.Store, source string, selected Selection, undo bool) (changed []string, err error) {
	records, key := s.Records(), db.FollowDifferencesList(source)
	list, err := records.List(ctx, key)
	if err != nil {
		return nil, err
	}
	state := uint64(acknowledged)
	if undo {
		state = open
	}
	var updates []format.ListEntry
	for e := range list.All() {
		if name := string(e.Value); e.Size != state && (selected.has(name) || slices.Contains(selected.Repositories, name)) {
			e.Timestamp, e.Size = records.Now(), state
			changed, updates = append(changed, e.Name), append(updates, e)
		}
	}
	if selected.DryRun {
		return changed, nil
	}
	return changed, appendAll(ctx, records, key, updates)
}
