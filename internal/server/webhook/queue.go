package webhook

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// maxQueued limits the total size of the encoded events in one queue, in bytes.
const maxQueued = 8 << 20

// owner identifies the webhook of a queue. It is stored, and must hold no secret.
type owner struct {
	Name string `json:"name"`
	// Format is set only for an endpoint of the configuration, which can change it.
	Format string `json:"format,omitempty"`
	Team   string `json:"team,omitempty"`
	ID     string `json:"id,omitempty"` // of a team's webhook
}

func (o owner) key() string { return cmp.Or(o.ID, o.Format+" "+o.Name) }

// summary is what the sender must know of an event, whose body it does not read. It is stored.
type summary struct {
	ID         string `json:"id"`
	Action     string `json:"action"`
	Repository string `json:"repository"`
	Tag        string `json:"tag,omitempty"`
	// Stamp is a time of the storage's clock, just after the change.
	Stamp time.Time `json:"stamp"`
	Via   address   `json:"via,omitzero"`
}

func (s *summary) announcesTag() bool { return s.Action == api.ActionPush && s.Tag != "" }

func (s *summary) mayDeploy() bool { return s.announcesTag() && images.AttachedTo(s.Tag) == "" }

type queuedEvent struct {
	summary
	body  []byte
	since time.Time

	isMinor    bool   // see the function isMinor
	number     uint64 // its place in the order of all events
	recordSize int    // 0 unless the journal has it
	isRestored bool
}

// queues holds what all queues of a Notifier share.
type queues struct {
	journal   *journal // nil without a disk
	limit     int      // maxQueued, except in tests
	losses    *losses
	recent    recentLosses
	numbers   atomic.Uint64
	teamBytes atomic.Int64
}

// queue holds the events that wait for one webhook. The oldest one may be on its way.
type queue struct {
	owner
	shared *queues
	wake   chan struct{} // signals that the sender may have an event

	mu      sync.Mutex
	waiting []queuedEvent // oldest first
	bytes   int
	lost    int // counted only for a team

	intents, restoredIntents map[uint64]intent // the open ones, by their numbers
}

func newQueue(o owner, shared *queues) *queue {
	return &queue{owner: o, shared: shared, wake: make(chan struct{}, 1), intents: make(map[uint64]intent), restoredIntents: make(map[uint64]intent)}
}

// add appends an event, or counts it as lost if the queue is full. Minor events make room for the
// others.
func (q *queue) add(e queuedEvent, isDurable bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := 1; !e.isMinor && !q.hasRoomFor(&e) && i < len(q.waiting); { // The oldest event may be on its way.
		if q.waiting[i].isMinor {
			q.countLost(queueFull, q.cut(i))
		} else {
			i++
		}
	}
	if !q.hasRoomFor(&e) {
		q.countLost(queueFull, e)
		return
	}
	q.pushNew(e, isDurable)
	loop.Wake(q.wake)
}

// next returns the oldest event, or nil if the queue is empty or held back.
func (q *queue) next() *queuedEvent {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 || q.hasRestored() {
		return nil
	}
	return new(q.waiting[0])
}

// finishOldest removes the oldest event, which the receiver has accepted.
func (q *queue) finishOldest() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.recordRemoval(q.cut(0), true)
}

// loseAt drops the event at an index, if there is one.
func (q *queue) loseAt(i int, why reason) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i < len(q.waiting) {
		e := q.cut(i)
		q.countLost(why, e)
		q.recordRemoval(e, i == 0)
	}
}

// lose drops the matching events, none of which may be on its way.
func (q *queue) lose(why reason, matches func(*queuedEvent) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.drop(why, matches)
}

// loseAll empties the queue of a webhook that no longer runs.
func (q *queue) loseAll(why reason) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.drop(why, func(*queuedEvent) bool { return true })
	q.closeRestoredIntents()
}

func isRestored(e *queuedEvent) bool { return e.isRestored }

// release applies the decisions of a start, and lets the events be sent. It stores the new events
// before it removes anything, so that a crash can only cause duplicates.
func (q *queue) release(decisions []decision) {
	q.mu.Lock()
	defer q.mu.Unlock()
	loop.Wake(q.wake)
	if !q.hasRestored() { // The registry is passive, or a reload has removed the webhook.
		return
	}
	// The events of this run move behind the announcements.
	later := q.extract(func(e *queuedEvent) bool { return !e.isRestored })
	lost := make(map[uint64]reason)
	for _, d := range decisions {
		for i, e := range d.announced {
			// The last event exceeds the limit if necessary, because the receiver must end on it.
			if i == len(d.announced)-1 || q.hasRoomFor(&e) {
				q.pushNew(e, true)
			} else {
				q.countLost(queueFull, e)
			}
		}
		q.countLost(d.whyWithheld, d.withheld...)
		maps.Copy(lost, d.lost)
	}
	for _, e := range later {
		q.pushNew(e, e.recordSize > 0)
		q.recordRemoval(e, false)
	}
	for _, why := range []reason{superseded, outdated, tagsDamaged} {
		q.drop(why, func(e *queuedEvent) bool { return lost[e.number] == why })
	}
	q.closeRestoredIntents()
	for i := range q.waiting {
		q.waiting[i].isRestored = false
	}
}

func (q *queue) isHeldBack() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.hasRestored()
}

func (q *queue) backlog() (waiting, lost int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting), q.lost
}

func (q *queue) length() int {
	waiting, _ := q.backlog()
	return waiting
}

// events returns a copy of the waiting events.
func (q *queue) events() []queuedEvent {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.waiting)
}

// lag returns how long the oldest event has waited, or 0 if the queue is empty.
func (q *queue) lag() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return 0
	}
	return time.Since(q.waiting[0].since)
}

// The remaining methods require q.mu.

func (q *queue) hasRestored() bool {
	return len(q.restoredIntents) > 0 || (len(q.waiting) > 0 && q.waiting[0].isRestored)
}

func (q *queue) hasRoomFor(e *queuedEvent) bool { return q.bytes+len(e.body) <= q.shared.limit }

// pushNew numbers an event, and appends it.
func (q *queue) pushNew(e queuedEvent, isDurable bool) {
	e.number = q.shared.numbers.Add(1)
	if isDurable {
		e.recordSize = q.shared.journal.add(q.recordOf(&e))
	}
	q.push(e)
}

func (q *queue) push(e queuedEvent) {
	q.waiting = append(q.waiting, e)
	q.account(&e, 1)
}

// cut removes an event near the front.
func (q *queue) cut(i int) queuedEvent {
	e := q.waiting[i]
	copy(q.waiting[1:], q.waiting[:i])
	q.waiting[0] = queuedEvent{} // releases the memory
	q.waiting = q.waiting[1:]
	q.account(&e, -1)
	return e
}

// extract removes the matching events from memory, and returns them.
func (q *queue) extract(matches func(*queuedEvent) bool) (removed []queuedEvent) {
	q.waiting = slices.DeleteFunc(q.waiting, func(e queuedEvent) bool {
		if !matches(&e) {
			return false
		}
		removed = append(removed, e)
		q.account(&e, -1)
		return true
	})
	return removed
}

func (q *queue) drop(why reason, matches func(*queuedEvent) bool) {
	lost := q.extract(matches)
	q.countLost(why, lost...)
	for _, e := range lost {
		q.recordRemoval(e, len(q.waiting) == 0 || q.waiting[0].number > e.number)
	}
}

func (q *queue) account(e *queuedEvent, sign int) {
	q.bytes += sign * len(e.body)
	if q.Team != "" {
		q.shared.teamBytes.Add(int64(sign * len(e.body)))
	}
	if e.recordSize > 0 {
		q.shared.journal.live.Add(int64(sign * e.recordSize))
	}
}

func (q *queue) recordRemoval(e queuedEvent, wasOldest bool) {
	if e.recordSize > 0 {
		q.shared.journal.add(record{Webhook: q.owner, Removed: e.number, AndOlder: wasOldest})
	}
}

func (q *queue) countLost(why reason, events ...queuedEvent) {
	if len(events) == 0 {
		return
	}
	q.shared.losses.report(q.owner, why, events)
	if q.Team != "" {
		q.lost += len(events)
		q.shared.journal.add(record{Webhook: q.owner, Lost: q.lost})
	} else if why != superseded && slices.ContainsFunc(events, func(e queuedEvent) bool { return !e.isMinor }) {
		q.shared.noteLoss(recentLoss{Endpoint: q.Name, At: time.Now().UTC(), Reason: why})
	}
}
