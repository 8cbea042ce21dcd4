package contents

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// storedTag holds the data from which a tag's line is built.
type storedTag struct {
	*db.Tag
	times           images.TagTimes
	fixedTo         digest.Digest // the digest that an immutability rule has fixed the tag to, or ""
	isBallotDamaged bool
}

func (s *repositoryScan) readTags(ctx context.Context, batch []unread) error {
	keys := make([]string, len(batch))
	for i, u := range batch {
		keys[i] = db.TagKey(s.name, u.name)
	}
	tags := make([]storedTag, len(batch))
	err := s.store.DB().Records().EachRecord(ctx, keys, func(i int, rec *format.Record) (err error) {
		tags[i].Tag, err = db.ParseTag(s.name, batch[i].name, rec)
		return err
	})
	if err != nil {
		return err
	}
	if err := s.readPins(ctx, tags); err != nil {
		return err
	}
	if err := s.readTimes(ctx, batch, tags); err != nil {
		return err
	}
	return s.each(ctx, len(batch), parallelItems, func(ctx context.Context, i int) error {
		return s.fillTag(ctx, batch[i].item, &batch[i].entry, &tags[i])
	})
}

func (s *repositoryScan) readPins(ctx context.Context, tags []storedTag) error {
	records := s.store.DB().Records()
	keys := make([]string, len(tags))
	for i, t := range tags {
		keys[i] = db.BallotKey(s.name, t.Name)
	}
	if decisions, err := records.Groups().DecidedAll(ctx, keys); err == nil {
		for i, decision := range decisions {
			tags[i].fixedTo = digest.Digest(decision)
		}
		return nil
	}
	for i, key := range keys { // Find out which ballots are damaged.
		decision, err := records.Decided(ctx, key)
		if err != nil && !isLost(err) {
			return err
		}
		tags[i].fixedTo = digest.Digest(decision)
		tags[i].isBallotDamaged = err != nil
	}
	return nil
}

// readTimes sets the times of the tags that exist.
func (s *repositoryScan) readTimes(ctx context.Context, batch []unread, tags []storedTag) error {
	var lists []string
	var positions []int
	for i, t := range tags {
		if t.Digest != "" {
			lists = append(lists, db.BackrefList(s.name, t.Digest))
			positions = append(positions, i)
		}
	}
	return s.store.DB().Records().EachList(store.IgnoreGaps(ctx), lists, func(n int, backrefs *store.List) error {
		i := positions[n]
		tags[i].times = images.TagTimesOf(tags[i].Tag, batch[i].entry, backrefs)
		return nil
	})
}

// fillTag fills a new item. e is the tag's entry in the repository's list of tags.
func (s *repositoryScan) fillTag(ctx context.Context, it *item, e *format.ListEntry, tag *storedTag) (err error) {
	line := &statefile.Tag{Repository: s.name, Name: e.Name, Immutable: tag.fixedTo}
	states := append([]images.TagChange{tag.TagChange}, tag.History...)
	switch {
	case tag.Digest == "":
		line.Deleted, err = s.historyOfDeleted(ctx, states)
		if err != nil {
			return err
		}
		if line.Deleted != nil {
			line.TagTimes = images.TagTimesOf(tag.Tag, *e, nil)
		}
	case !e.Dropped():
		line.States = states
		line.TagTimes = tag.times
	}
	if s.isDamaged(e, tag.Record) || tag.isBallotDamaged {
		s.report(images.Problem{Tag: e.Name, Reason: "the tag is damaged; run repair, and push the tag again if it stays lost"})
		if err := s.keepTag(ctx, line, e, tag); err != nil {
			return err
		}
	} else {
		it.entryHash = settledHash(e, tag.Record)
	}
	return s.setTag(it, line)
}

// historyOfDeleted returns the history of a deleted tag if the tag once pointed to a pushed image
// that still exists, and nil otherwise. Retention and undelete need that history. Other deleted
// tags are not backed up, to keep the backup small.
func (s *repositoryScan) historyOfDeleted(ctx context.Context, states []images.TagChange) ([]images.TagChange, error) {
	for _, state := range states {
		if state.Digest == "" {
			continue
		}
		rec, err := s.store.DB().Records().Read(ctx, db.ManifestKey(s.name, state.Digest))
		if err != nil && !images.IsLost(err) {
			return nil, err
		}
		if db.Visible(rec) && !isMirrored(state.Digest, rec) {
			return states, nil
		}
	}
	return nil, nil
}
