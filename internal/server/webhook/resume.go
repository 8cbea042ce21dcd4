package webhook

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxStop is the longest stop after which stored events are still sent.
const maxStop = time.Hour

// Storage knows whether restored events are outdated.
type Storage interface {
	// IsPassive reports whether the registry is a drill, read-only, outdated, or superseded.
	IsPassive(context.Context) (bool, error)
	// TagsSetAfter is images.Store.TagsSetAfter.
	TagsSetAfter(ctx context.Context, repository string, after time.Time) (map[string]time.Time, error)
}

// restore fills the queues from the journal, and reports whether that has a file.
func (n *Notifier) restore() (hasFile bool) {
	var stopped time.Time
	var highest uint64
	hasFile = n.shared.journal.read(func(r record, size int) {
		stopped = r.At
		highest = max(highest, r.Added, r.Removed)
		if r.Webhook != (owner{}) {
			n.queueOf(r.Webhook).replay(r, size)
		}
	})
	n.shared.numbers.Store(highest)
	if time.Since(stopped).Abs() > maxStop {
		for _, q := range n.queues {
			q.lose(stoppedTooLong, isRestored)
		}
	}
	if n.shared.journal.live.Load() > 0 {
		n.shared.journal.stopped.Store(&stopped)
	}
	return hasFile
}

func (q *queue) replay(r record, size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lost = max(q.lost, r.Lost)
	isNewest := len(q.waiting) == 0 || q.waiting[len(q.waiting)-1].number < r.Added
	if r.Added != 0 && isNewest {
		q.push(queuedEvent{summary: r.Event, body: r.body, since: time.Now(), number: r.Added, recordSize: size, isRestored: true})
	}
	for i := 0; i < len(q.waiting) && q.waiting[i].number <= r.Removed; {
		if r.AndOlder || q.waiting[i].number == r.Removed {
			q.cut(i)
		} else {
			i++
		}
	}
}

// snapshot yields the records from which replay would rebuild the queues.
func (n *Notifier) snapshot(yield func(record) bool) {
	for _, q := range n.allQueues() {
		if _, lost := q.backlog(); lost > 0 && !yield(record{Webhook: q.owner, Lost: lost}) {
			return
		}
		for _, e := range q.events() {
			if e.recordSize > 0 && !yield(q.recordOf(&e)) {
				return
			}
		}
	}
}

func (n *Notifier) allQueues() []*queue {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return slices.Collect(maps.Values(n.queues))
}

// Resume drops the restored events that could deploy an old release, and lets the others be sent.
// It must be repeated until it is done, because a team's events wait until its webhook is known.
func (n *Notifier) Resume(ctx context.Context, storage Storage) (isDone bool, _ error) {
	n.shared.journal.endStop()
	held := slices.DeleteFunc(n.allQueues(), func(q *queue) bool { return !q.isHeldBack() })
	if len(held) == 0 {
		return true, nil
	}
	defer n.shared.journal.await(maxWait) // After a crash, the same losses would be reported again.
	isPassive, err := storage.IsPassive(ctx)
	if err != nil {
		return false, err
	}
	isDone = true
	for _, q := range held {
		switch e := n.endpointOf(q); {
		case isPassive:
			q.lose(passive, isRestored)
		case e == nil:
			isDone = false
		default:
			if err := e.dropSuperseded(ctx, storage); err != nil {
				return false, err
			}
			q.release()
		}
	}
	return isDone, nil
}

// endpointOf returns the endpoint that sends the events of a queue, or nil.
func (n *Notifier) endpointOf(q *queue) *endpoint {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if e := n.teams.byID[q.ID]; e != nil {
		return e.endpoint
	}
	if i := slices.IndexFunc(n.endpoints, func(e *endpoint) bool { return e.queue == q }); i >= 0 {
		return n.endpoints[i]
	}
	return nil
}

// mayDeploy reports whether a restored event announces a release.
func mayDeploy(e *queuedEvent) bool {
	return e.isRestored && e.announcesTag() && images.AttachedTo(e.Tag) == ""
}

// dropSuperseded drops each restored event after which a tag was set that this queue does not
// announce. Another process has then announced a newer release.
func (e *endpoint) dropSuperseded(ctx context.Context, storage Storage) error {
	unannounced := make(map[string]map[string]time.Time) // by repository and tag
	for _, event := range e.queue.events() {
		if _, isRead := unannounced[event.Repository]; isRead || !mayDeploy(&event) {
			continue
		}
		set, err := storage.TagsSetAfter(ctx, event.Repository, event.Stamp)
		if kv.IsDamage(err) { // Waiting for a repair would hold back all other repositories.
			e.queue.lose(tagsDamaged, func(other *queuedEvent) bool { return mayDeploy(other) && other.Repository == event.Repository })
		} else if err != nil {
			return err
		}
		unannounced[event.Repository] = set
	}
	for _, event := range e.queue.events() { // These include the events of pushes during the reads.
		if set := unannounced[event.Repository]; event.announcesTag() && !set[event.Tag].After(event.Stamp) {
			delete(set, event.Tag)
		}
	}
	newest := make(map[string]time.Time)
	for repository, set := range unannounced {
		for tag, at := range set {
			if at.After(newest[repository]) && e.selectsRelease(tag) {
				newest[repository] = at
			}
		}
	}
	e.queue.lose(superseded, func(event *queuedEvent) bool {
		hasMoved := unannounced[event.Repository][event.Tag].After(event.Stamp)
		return mayDeploy(event) && (hasMoved || newest[event.Repository].After(event.Stamp))
	})
	return nil
}
