package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// backlog is what a start must check for one webhook in one repository.
type backlog struct {
	to         *endpoint
	repository string
	since      time.Time // of the oldest restored event or intent
	via        address   // of a recent client; zero if it is unknown
	intents    []intent

	// The method read sets the remaining fields.
	events []queuedEvent // the pushes and deletions of tags, including those of this run
	tags   tagSet
}

// backlogsOf returns a backlog for each repository with a restored release or intent.
func backlogsOf(e *endpoint) []*backlog {
	all := make(map[string]*backlog)
	of := func(repository string, at time.Time, via address) *backlog {
		b := all[repository]
		if b == nil {
			b = &backlog{to: e, repository: repository, since: at}
			all[repository] = b
		}
		if at.Before(b.since) {
			b.since = at
		}
		b.via = cmp.Or(via, b.via)
		return b
	}
	for _, event := range e.queue.events() {
		if event.isRestored && event.mayDeploy() {
			of(event.Repository, event.Stamp, event.Via)
		}
	}
	for _, i := range e.queue.interrupted() {
		b := of(i.Repository, i.Since, i.Via)
		b.intents = append(b.intents, i)
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *backlog) int { return cmp.Compare(a.repository, b.repository) })
}

// read reads the tags of the events, and those that were set since.
func (b *backlog) read(ctx context.Context, storage Storage, isShared bool) error {
	b.events = b.to.queue.tagEventsOf(b.repository)
	if err := b.readTags(ctx, storage, b.since); err != nil {
		return err
	}
	// An intent needs the newest release of the entire repository, and an undelete sets old ones.
	if newest := b.tags.newest(); isShared && len(b.intents) > 0 && newest != nil && newest.Pushed.Before(b.since) {
		if err := b.readTags(ctx, storage, newest.Pushed); err != nil {
			return err
		}
	}
	// Include the requests that ran during the reads, or their tags would seem to lack events.
	b.events = b.to.queue.tagEventsOf(b.repository)
	return nil
}

func (b *backlog) readTags(ctx context.Context, storage Storage, after time.Time) error {
	var names []string
	for _, e := range b.events {
		names = append(names, e.Tag)
	}
	tags, err := storage.TagsSetAfter(ctx, b.repository, after, names...)
	b.tags = make(tagSet)
	for _, t := range tags {
		b.tags[t.Name] = &tag{SetTag: t, isSelected: !t.IsUnreported && b.to.selects(eventOfTag(b.repository, t), t.Name)}
	}
	return err
}

// decideWithoutTags decides about a repository whose tags are damaged. Its events may be outdated
// if other machines use the storage, and the tags of its intents are unknown.
func (b *backlog) decideWithoutTags(isShared bool) decision {
	d := decision{lost: make(map[uint64]reason), whyWithheld: tagsDamaged}
	for _, e := range b.events {
		if isShared && e.isRestored && e.mayDeploy() {
			d.lost[e.number] = tagsDamaged
		}
	}
	for _, i := range b.intents {
		body, _ := json.Marshal(i) // It cannot fail for this type.
		d.withheld = append(d.withheld, queuedEvent{body: body})
	}
	return d
}

func eventOfTag(repository string, t *images.SetTag) api.Event {
	return EventOf(images.Change{Repository: repository, Digest: t.Digest, MediaType: t.MediaType, Size: t.Size, By: t.By})
}

// tagEventsOf returns the waiting pushes and deletions of a repository's tags.
func (q *queue) tagEventsOf(repository string) (events []queuedEvent) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.waiting {
		if e := &q.waiting[i]; e.Repository == repository && e.Tag != "" && !e.isMinor {
			events = append(events, *e)
		}
	}
	return events
}
