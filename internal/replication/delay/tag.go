// Package delay decides which digest a mirror serves for a tag that has moved upstream. A hijacked
// tag is usually restored within hours, so the mirror follows a move only after a delay.
//
// Upstream may also repair a tag with a new image, and keep the hijacker's image. With
// Rules.MinLifetime, such a short-lived image is skipped. A digest is stable once the mirror has
// seen the tag point to it at least MinLifetime after the first sighting. A tag is restless if it
// keeps moving too quickly for any digest to become stable.
//
// The decision is a pure function (Tag.Next). Its state is stored apart from the cached images
// (Store), so that it survives their eviction, and is part of the backup.
package delay

import (
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
)

const (
	// maxServed limits how many served digests a tag remembers.
	maxServed = 10
	// maxWaiting limits how many digests of one tag can wait for the delay to pass. At the limit, a
	// new digest replaces the newest waiting digest, so that the older digests still reach the end
	// of their delay.
	maxWaiting = 100
	// restlessMoves is how many digests in a row that are not stable make a tag restless. It
	// exceeds the number of moves that a hijack and its repair are likely to cause.
	restlessMoves = 5
)

// Rules say when a tag moves.
type Rules struct {
	// Delay is how long a digest waits.
	Delay time.Duration
	// MinLifetime, unless it is 0, lets only stable digests be served, except by a restless tag. It
	// must not exceed Delay.
	MinLifetime time.Duration
}

// Tag is the state of a delayed tag. The zero value is a tag that has never been served. Methods
// return a new state, and do not modify the receiver's slices.
type Tag struct {
	// Served lists the digests that were served, with the current digest last. If upstream returns
	// to an earlier digest, the later digests are removed, because they may be a hijacker's images.
	// A removed digest that reappears counts as new, and must wait for the delay again.
	Served []digest.Digest
	// Waiting lists the digests that the tag has had upstream after the current digest, oldest
	// first.
	Waiting []Candidate
}

// Candidate is a digest that waits for the delay to pass.
type Candidate struct {
	Digest digest.Digest
	Since  time.Time // when this registry first saw the tag with this digest
	Stable bool      // never set without Rules.MinLifetime
}

// Availability says whether upstream still has an image.
type Availability int

const (
	// Unknown means that the request to upstream has failed, or that upstream refuses to serve the
	// image.
	Unknown Availability = iota
	Present
	Deleted
)

// Observation describes what the mirror found when it asked upstream for the current digest of a
// tag.
type Observation struct {
	Time time.Time
	// Digest is the manifest that the tag points to upstream. It is empty if upstream has deleted
	// the tag, or if the request to upstream has failed.
	Digest     digest.Digest
	TagDeleted bool
	// IsBlocked reports whether an operator has blocked a digest.
	IsBlocked func(digest.Digest) bool
	// Check asks upstream whether it still has a digest. It is called only for a waiting digest
	// that is about to be served.
	Check func(digest.Digest) Availability
}

// Current returns the digest to serve, or "" if there is none.
func (t Tag) Current() digest.Digest {
	if len(t.Served) == 0 {
		return ""
	}
	return t.Served[len(t.Served)-1]
}

// Next returns the tag's new state, given what the mirror has just observed upstream. The tag
// switches to the newest digest whose delay has passed, provided that upstream still has it.
//
// The delay is skipped if the tag serves no digest yet, or if its current digest is blocked. The
// tag never switches if the request to upstream has failed, or if upstream has deleted the tag.
func (t Tag) Next(o Observation, rules Rules) Tag {
	t = t.observe(o)
	t.Waiting = slices.DeleteFunc(slices.Clone(t.Waiting), func(c Candidate) bool { return o.IsBlocked(c.Digest) })
	if o.Digest == "" {
		// The tag's digest upstream is unknown, so upstream may have withdrawn any of the waiting
		// digests. Do not begin to serve one of them.
		return t
	}
	t = t.markStable(o, rules.MinLifetime)
	lastStable := t.lastStable()
	isRestless := t.isRestless()
	hasUsableImage := t.Current() != "" && !o.IsBlocked(t.Current())
	for i := len(t.Waiting) - 1; i >= 0; i-- {
		c := t.Waiting[i]
		if hasUsableImage && o.Time.Sub(c.Since) < rules.Delay {
			continue
		}
		isShortLived := rules.MinLifetime > 0 && !c.Stable && c.Digest != o.Digest
		if isShortLived && (!isRestless || i < lastStable) {
			continue
		}
		availability := Present
		if c.Digest != o.Digest {
			availability = o.Check(c.Digest)
		}
		switch availability {
		case Present:
			return t.Serve(c.Digest)
		case Deleted:
			t.Waiting = slices.Delete(t.Waiting, i, i+1)
		}
	}
	return t
}

// observe updates the state with the digest that the tag now has upstream. A new digest is added to
// Waiting. If the tag has returned to an earlier digest, upstream has withdrawn the digests in
// between, so observe forgets them. For example, if the tag moves from A to B and back to A, B
// stops waiting.
func (t Tag) observe(o Observation) Tag {
	position := t.Position(o.Digest)
	switch {
	case o.TagDeleted:
		t.Waiting = nil
	case o.Digest == "":
	case slices.Contains(t.Served, o.Digest):
		t.Waiting = nil
		if !o.IsBlocked(o.Digest) {
			t = t.Serve(o.Digest)
		}
	case position >= 0:
		t.Waiting = t.Waiting[:position+1]
	default:
		kept := t.Waiting[:min(len(t.Waiting), maxWaiting-1)]
		t.Waiting = append(slices.Clone(kept), Candidate{Digest: o.Digest, Since: o.Time})
	}
	return t
}

// markStable marks upstream's current digest if it has become stable.
func (t Tag) markStable(o Observation, minLifetime time.Duration) Tag {
	i := t.Position(o.Digest)
	if minLifetime > 0 && i >= 0 && o.Time.Sub(t.Waiting[i].Since) >= minLifetime {
		t.Waiting = slices.Clone(t.Waiting)
		t.Waiting[i].Stable = true
	}
	return t
}

// lastStable returns the index in Waiting of the newest stable digest, or -1.
func (t Tag) lastStable() int {
	for i, c := range slices.Backward(t.Waiting) {
		if c.Stable {
			return i
		}
	}
	return -1
}

func (t Tag) isRestless() bool { return len(t.Waiting)-1-t.lastStable() >= restlessMoves }

// Skips reports whether a digest of Prospects is short-lived, and will not be served unless the tag
// returns to it or becomes restless.
func (t Tag) Skips(c Candidate, rules Rules) bool {
	wasReplaced := t.Position(c.Digest) < len(t.Waiting)-1
	return rules.MinLifetime > 0 && !c.Stable && wasReplaced && !t.isRestless()
}

// Prospects returns the waiting digests, except for the short-lived ones that a stable digest has
// followed. Those stay in Waiting only so that a return to one of them is recognized.
func (t Tag) Prospects(rules Rules) (list []Candidate) {
	lastStable := t.lastStable()
	for i, c := range t.Waiting {
		if rules.MinLifetime == 0 || c.Stable || i > lastStable {
			list = append(list, c)
		}
	}
	return list
}

// Serve returns a new state in which d is the digest that the tag serves. Of the waiting digests,
// only those that appeared upstream after d keep waiting.
func (t Tag) Serve(d digest.Digest) Tag {
	var next Tag
	if i := t.Position(d); i >= 0 {
		next.Waiting = t.Waiting[i+1:]
	}
	if i := slices.Index(t.Served, d); i >= 0 {
		next.Served = t.Served[:i+1]
	} else {
		kept := t.Served[max(0, len(t.Served)+1-maxServed):]
		next.Served = append(slices.Clone(kept), d)
	}
	return next
}

// Position returns the index of a digest in Waiting, or -1.
func (t Tag) Position(d digest.Digest) int {
	return slices.IndexFunc(t.Waiting, func(c Candidate) bool { return c.Digest == d })
}
