package importer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// listing is what the source lists in one repository. With an error, it may be incomplete.
type listing struct {
	entries []tag // the tags from oldest to newest, and untagged manifests
	err     error
}

// listingOf lists a repository of the source, and turns the push times of its tags into ranks.
func (im *Importer) listingOf(ctx context.Context, from string) listing {
	if l, isKnown := im.listings[from]; isKnown {
		return l
	}
	entries, err := im.list(ctx, from)
	now := im.target.Now()
	var previous time.Time
	for i := range entries {
		t := &entries[i]
		if t.rank.IsZero() || t.rank.After(now) { // A time from a wrong clock tells nothing.
			t.rank = time.Time{}
			continue
		}
		// The order can be more exact than the times: Last-Modified has whole seconds, and older
		// exports do not date the repeated push of an image.
		if !im.hasExactTimes && !t.rank.After(previous) {
			t.rank = previous.Truncate(time.Microsecond).Add(time.Microsecond)
		}
		previous = t.rank
	}
	return listing{entries, err}
}

// isUndated reports whether t is a tag that retention ranks, and that has no known push time.
func (t tag) isUndated() bool {
	return t.name != "" && images.AttachedTo(t.name) == "" && t.rank.IsZero()
}

// addPushTime records the push time of a tag in the state file.
func (im *Importer) addPushTime(t *statefile.Tag) {
	if im.pushTimes[t.Repository] == nil {
		im.pushTimes[t.Repository] = make(map[string]time.Time)
	}
	im.pushTimes[t.Repository][t.Name] = rankInHistory(t.States, t.Pushed)
}

// rankInHistory returns the rank that a tag had in another registry, given its states there.
// lastPush may be zero.
func rankInHistory(states []images.TagChange, lastPush time.Time) time.Time {
	d := states[0].Digest
	if lastPush.IsZero() {
		lastPush = (&db.Tag{History: states}).SetBefore(d)
	}
	return db.RankIn(states, d, lastPush)
}

// existingTags returns the tags of a repository in the target, without the attached tags.
func (im *Importer) existingTags(ctx context.Context, repository string) (tags []*db.Tag, err error) {
	err = transfer.RetryStorage(ctx, func() error {
		list, err := im.target.Records().SalvageList(ctx, db.TagsList(repository))
		if err != nil {
			return err
		}
		names, _ := list.Names("", list.Len())
		tags, err = im.target.ReadTags(ctx, repository, names)
		return err
	})
	return slices.DeleteFunc(tags, func(t *db.Tag) bool { return t.Digest == "" || images.AttachedTo(t.Name) != "" }), err
}

// correctRanks gives the tags of earlier imports their push times. A tag keeps the rank of its
// arrival if its push time would put it below an earlier arrival whose own time is unknown, because
// that may be an older release.
func (r *repositoryImport) correctRanks(ctx context.Context) error {
	dated := make(map[string]tag)
	for _, t := range r.tags {
		if !t.rank.IsZero() {
			dated[t.name] = t
		}
	}
	if len(dated) == 0 {
		return nil
	}
	tags, err := r.existingTags(ctx, r.name)
	if err != nil {
		return err
	}
	tags = slices.DeleteFunc(tags, func(t *db.Tag) bool { return t.Pusher() != Actor })
	slices.SortFunc(tags, func(a, b *db.Tag) int { return a.Set.Compare(b.Set) })
	var floor time.Time // the arrival of the last tag that stays undated
	var uncorrected []string
	for _, t := range tags {
		var rank time.Time
		switch {
		case t.By != Actor: // The tag was undeleted, so its rank is in the history.
		case dated[t.Name].digest == t.Digest:
			rank = dated[t.Name].rank
		case len(t.History) > 0 && t.History[0].Digest == t.Digest: // An export has brought its history.
			rank = rankInHistory(t.History, time.Time{})
		}
		stored := t.ImportedRank()
		if stored.IsZero() && !rank.After(floor) {
			floor = t.Set
			if !rank.IsZero() {
				uncorrected = append(uncorrected, t.Name)
			}
			continue
		}
		if !rank.After(stored) { // An older export does not undo a repeated push.
			continue
		}
		if err := transfer.RetryStorage(ctx, func() error { return r.target.SetRank(ctx, r.name, t, rank) }); err != nil {
			return err
		}
	}
	if len(uncorrected) > 0 {
		r.note(fmt.Sprintf("%s: %s keep the rank of their earlier import, because the source does not date all tags that arrived before them", r.name, listNames(uncorrected)))
	}
	return nil
}
