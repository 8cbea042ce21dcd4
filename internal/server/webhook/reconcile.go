package webhook

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// tag is a stored tag as one webhook sees it.
type tag struct {
	*images.SetTag
	isSelected bool // the webhook would have sent the tag's event
}

func (t *tag) isRelease() bool {
	return t.isSelected && !t.IsImported && images.AttachedTo(t.Name) == ""
}

// position is the place of an event in the order of a repository's changes, and in that of its
// pushes. The two differ for an undelete, and on a follower.
type position struct{ changed, pushed time.Time }

func (t *tag) position() position { return position{changed: t.Changed, pushed: t.Pushed} }

// precedes reports whether t is a later release. An earlier push that was restored later is not,
// and neither is a later push that the event has deliberately replaced.
func (p position) precedes(t *tag) bool {
	return t.Changed.After(p.changed) && t.Pushed.After(p.pushed)
}

// tagSet holds tags of one repository by their names.
type tagSet map[string]*tag

// reconcile compares the tags with a webhook's waiting events and restored intents. It returns the
// restored events to drop, and the tags to announce between the restored events and the others.
func (s tagSet) reconcile(events []queuedEvent, intents []intent, isShared bool) (lost map[uint64]reason, announced []*tag) {
	latest := make(map[string]summary) // by tag
	for _, e := range events {
		latest[e.Tag] = e.summary
	}
	withoutEvent := s.where(func(t *tag) bool { return t.isRelease() && t.Changed.After(latest[t.Name].Stamp) })
	servedWithoutEvent := slices.DeleteFunc(slices.Clone(withoutEvent), func(t *tag) bool { return !t.IsServed })

	announced = s.setBy(intents)
	needsNewest := false
	if isShared { // The user's tags may be those of requests to other machines.
		needsNewest = slices.ContainsFunc(announced, (*tag).isRelease)
		announced = nil
	}

	lost = make(map[uint64]reason)
	var end position // of the last release that the receiver will get
	for _, e := range events {
		if !e.isRestored || !e.mayDeploy() {
			continue
		}
		at := s.positionOf(&e)
		hasSuccessor := slices.ContainsFunc(servedWithoutEvent, at.precedes)
		needsNewest = needsNewest || hasSuccessor
		isStale := s.contradicts(latest[e.Tag]) && !slices.Contains(announced, s[e.Tag])
		isSuperseded := isShared && slices.ContainsFunc(withoutEvent, at.precedes)
		switch {
		case !isStale && !isSuperseded:
			end = at
		case hasSuccessor:
			lost[e.number] = superseded
		default:
			lost[e.number] = outdated
		}
	}
	for _, t := range slices.Backward(announced) {
		if images.AttachedTo(t.Name) == "" {
			end = t.position()
			// The announcements overtake the events of other users' concurrent requests.
			needsNewest = needsNewest || slices.ContainsFunc(s.servedReleases(), end.precedes)
			break
		}
	}
	for _, e := range events {
		if !e.isRestored && e.mayDeploy() {
			end = s.positionOf(&e)
		}
	}
	if newest := s.newest(); needsNewest && newest.Pushed.After(end.pushed) {
		announced = append(announced, newest)
	}
	return lost, announced
}

// where returns the matching tags in the order of their changes.
func (s tagSet) where(matches func(*tag) bool) []*tag {
	tags := slices.DeleteFunc(slices.Collect(maps.Values(s)), func(t *tag) bool { return !matches(t) })
	slices.SortFunc(tags, func(a, b *tag) int { return cmp.Or(a.Changed.Compare(b.Changed), cmp.Compare(a.Name, b.Name)) })
	return tags
}

// setBy returns the served tags that the requests of the intents may have set.
func (s tagSet) setBy(intents []intent) []*tag {
	return s.where(func(t *tag) bool {
		return t.isSelected && t.IsServed && slices.ContainsFunc(intents, func(i intent) bool {
			return t.Changed.After(i.Since) && (t.By == i.User || t.IsRepeated)
		})
	})
}

func (s tagSet) servedReleases() []*tag {
	return s.where(func(t *tag) bool { return t.isRelease() && t.IsServed })
}

// newest returns the newest served release, or nil.
func (s tagSet) newest() (newest *tag) {
	for _, t := range s.servedReleases() {
		if newest == nil || !t.Pushed.Before(newest.Pushed) {
			newest = t
		}
	}
	return newest
}

func (s tagSet) positionOf(e *queuedEvent) position {
	if t := s[e.Tag]; t != nil && t.Pushed.Before(e.Stamp) {
		return position{changed: e.Stamp, pushed: t.Pushed}
	}
	return position{changed: e.Stamp, pushed: e.Stamp}
}

// contradicts reports whether a tag has moved or gone since its latest event.
func (s tagSet) contradicts(latest summary) bool {
	t := s[latest.Tag]
	if t == nil || t.IsDeleted {
		return latest.Action != api.ActionDelete
	}
	return t.Moved.After(latest.Stamp)
}
