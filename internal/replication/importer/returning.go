package importer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// markReturning finds the returning tags in r.tags, and gives them their earlier push times. It
// must run before any tag is set, because that overwrites the time.
func (r *repositoryImport) markReturning(ctx context.Context, tagList *store.List) error {
	var forgotten []*tag
	for batch := range slices.Chunk(r.tags, store.BulkReads) {
		err := transfer.RetryStorage(ctx, func() error { return r.readEarlierPushes(ctx, batch) })
		if err != nil {
			return err
		}
		for i := range batch {
			if batch[i].isReturning && batch[i].pushed.IsZero() {
				forgotten = append(forgotten, &batch[i])
			}
		}
	}
	if len(forgotten) == 0 {
		return nil
	}
	// Whole milliseconds cannot be mistaken for repaired times (see format.IsRepaired).
	oldest := r.oldestPush(tagList).Truncate(time.Millisecond)
	for i, t := range forgotten {
		t.pushed = oldest.Add(time.Duration(i-len(forgotten)) * time.Millisecond)
	}
	return nil
}

// readEarlierPushes sets isReturning for the given tags, and pushed if that time is still known.
func (r *repositoryImport) readEarlierPushes(ctx context.Context, tags []tag) error {
	names := make([]string, len(tags))
	for i, t := range tags {
		names[i] = t.name
	}
	stored, err := r.target.ReadTags(ctx, r.name, names)
	if err != nil {
		return err
	}
	for i, old := range stored {
		t := &tags[i]
		t.isReturning = old.HasExpiredFrom(t.digest)
		if !t.isReturning {
			continue
		}
		if t.pushed, err = r.target.PushBeforeExpiry(ctx, r.name, old); err != nil {
			return err
		}
		if earlier := old.RankOf(t.digest, t.pushed); !earlier.Equal(t.pushed) {
			t.rank = cmp.Or(t.rank, earlier)
		}
	}
	return nil
}

func (r *repositoryImport) noteReturned() {
	if len(r.returned) > 0 {
		slices.Sort(r.returned)
		r.note(fmt.Sprintf("%s: a retention rule had deleted %s; such tags return with their earlier rank, so a rule may delete them again", r.name, listNames(r.returned)))
	}
}

// oldestPush returns a time that is no later than the last push of any tag that the repository has
// or receives.
func (r *repositoryImport) oldestPush(tagList *store.List) time.Time {
	times := []time.Time{r.target.Now()}
	for e := range tagList.All() {
		times = append(times, db.TagSet(e))
	}
	for _, t := range r.tags {
		if !t.pushed.IsZero() {
			times = append(times, t.pushed)
		}
	}
	return slices.MinFunc(times, time.Time.Compare)
}
