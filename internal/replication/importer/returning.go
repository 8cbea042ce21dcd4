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

// An import must not make a tag that retention has deleted look new, because the rule would then
// delete a newer tag in its place. This file therefore gives each returning tag (see the package
// comment) the two times that it had before: its last push, from which the periods of rules count,
// and its rank, by which rules order tags.

// markReturning finds the returning tags in r.tags, and dates them. It must run before any tag is
// set, because that overwrites the stored times.
func (r *repositoryImport) markReturning(ctx context.Context, tagList *store.List) error {
	for batch := range slices.Chunk(r.tags, store.BulkReads) {
		err := transfer.RetryStorage(ctx, func() error { return r.readEarlierTimes(ctx, batch) })
		if err != nil {
			return err
		}
	}
	r.dateForgotten(tagList)
	return nil
}

// readEarlierTimes marks the returning tags, and gives them the times that the target still knows.
func (r *repositoryImport) readEarlierTimes(ctx context.Context, tags []tag) error {
	names := make([]string, len(tags))
	for i, t := range tags {
		names[i] = t.name
	}
	stored, err := r.target.ReadTags(ctx, r.name, names)
	if err != nil {
		return err
	}
	for i, deleted := range stored {
		t := &tags[i]
		t.isReturning = deleted.HasExpiredFrom(t.digest)
		if !t.isReturning {
			continue
		}
		t.pushed, err = r.target.PushBeforeExpiry(ctx, r.name, deleted)
		if err != nil {
			return err
		}
		t.isPushedExact = !t.pushed.IsZero()
		// Only an earlier import has given the tag a rank apart from its push. The source's wins.
		if rank := deleted.RankOf(t.digest, t.pushed); !rank.Equal(t.pushed) {
			t.rank = cmp.Or(t.rank, rank)
		}
	}
	return nil
}

// dateForgotten dates the returning tags whose last push is no longer known. They precede all other
// tags, and keep their order.
func (r *repositoryImport) dateForgotten(tagList *store.List) {
	var forgotten []*tag
	for i, t := range r.tags {
		if t.isReturning && t.pushed.IsZero() {
			forgotten = append(forgotten, &r.tags[i])
		}
	}
	if len(forgotten) == 0 {
		return
	}
	oldest := r.oldestPush(tagList)
	for i, t := range forgotten {
		t.pushed = oldest.Add(time.Duration(i-len(forgotten)) * time.Millisecond)
	}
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
