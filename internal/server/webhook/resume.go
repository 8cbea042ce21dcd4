package webhook

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// maxStop is the longest stop after which stored events are still sent.
	maxStop = time.Hour
	// maxConcurrentReads is how many repositories a start reads at once. A queue can name
	// thousands.
	maxConcurrentReads = 16
)

// Storage knows which restored events are outdated, and which tags lack an event.
type Storage interface {
	// IsPassive reports whether the registry is a drill, read-only, outdated, or superseded.
	IsPassive(context.Context) (bool, error)
	// TagsSetAfter is images.Store.TagsSetAfter.
	TagsSetAfter(ctx context.Context, repository string, after time.Time, also ...string) ([]*images.SetTag, error)
}

// restore fills the queues from the journal, and reports whether that has a file.
func (n *Notifier) restore() (hasFile bool) {
	var stopped time.Time
	var highest uint64
	now := n.opt.Now()
	hasFile, isDamaged := n.shared.journal.read(func(r record, size int) {
		stopped = r.At
		highest = max(highest, r.Added, r.Removed, r.Opened, r.Closed)
		r.Intent.isExpired = now.Sub(r.Intent.Since).Abs() > maxStop
		if !r.Loss.At.IsZero() {
			n.shared.recent.set(r.Loss)
		}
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
	if isDamaged {
		n.shared.noteLoss(recentLoss{At: time.Now().UTC(), Reason: fileDamaged})
	}
	return hasFile
}

func (q *queue) replay(r record, size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lost = max(q.lost, r.Lost)
	if r.Opened != 0 {
		q.restoredIntents[r.Opened] = r.Intent
	}
	delete(q.restoredIntents, r.Closed)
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
	for _, l := range n.shared.recent.list() {
		if !yield(record{Loss: l}) {
			return
		}
	}
	for _, q := range n.allQueues() {
		for number, i := range q.allIntents() {
			if !yield(record{Webhook: q.owner, Opened: number, Intent: i}) {
				return
			}
		}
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

// Resume drops the restored events that could deploy an old release, announces the tags that lack
// an event, and lets the queues be sent. It must be repeated until it is done, because a team's
// events wait until its webhook is known.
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
		if isPassive {
			q.lose(passive, isRestored)
		}
		e := n.endpointOf(q)
		if e == nil {
			isDone = isDone && !q.isHeldBack()
			continue
		}
		decisions, err := n.decideAll(ctx, storage, backlogsOf(e), isPassive)
		if err != nil {
			return false, err
		}
		q.release(decisions)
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

// decision is what a start does to a webhook's events about one repository.
type decision struct {
	lost      map[uint64]reason // restored events, by their numbers
	announced []queuedEvent
	// withheld holds the announcements that count as lost instead of being queued.
	withheld    []queuedEvent
	whyWithheld reason
}

func (n *Notifier) decideAll(ctx context.Context, storage Storage, backlogs []*backlog, isPassive bool) ([]decision, error) {
	decisions := make([]decision, len(backlogs))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentReads)
	for i, b := range backlogs {
		g.Go(func() (err error) {
			decisions[i], err = n.decide(ctx, storage, b, isPassive)
			return err
		})
	}
	return decisions, g.Wait()
}

func (n *Notifier) decide(ctx context.Context, storage Storage, b *backlog, isPassive bool) (d decision, _ error) {
	err := b.read(ctx, storage, n.opt.IsShared)
	if kv.IsDamage(err) { // Waiting for a repair would hold back all other repositories.
		return b.decideWithoutTags(n.opt.IsShared), nil
	}
	if err != nil {
		return d, err
	}
	var current, old []intent
	for _, i := range b.intents {
		b.to.queue.logger(n.opt.Log).Info("a crash has interrupted a request that sets tags", "repository", i.Repository, "user", i.User, "since", i.Since)
		if isPassive || i.isExpired {
			old = append(old, i)
		} else {
			current = append(current, i)
		}
	}
	lost, announced := b.tags.reconcile(b.events, current, n.opt.IsShared)
	_, withheld := b.tags.reconcile(nil, old, n.opt.IsShared)
	d = decision{lost: lost, announced: n.announcements(b, announced), withheld: n.announcements(b, withheld), whyWithheld: stoppedTooLong}
	if isPassive {
		d.whyWithheld = passive
	}
	return d, nil
}

// announcements returns new events for tags.
func (n *Notifier) announcements(b *backlog, tags []*tag) (events []queuedEvent) {
	for _, t := range tags {
		out := n.describe(nil, cmp.Or(b.via, n.addressOf(nil)), eventOfTag(b.repository, t.SetTag))
		if b.to.queue.Team != "" {
			out = out.withoutClient()
		}
		out.identify(t.Name)
		e, err := (&encodings{event: out}).in(b.to.format)
		if err != nil {
			b.to.queue.logger(n.opt.Log).Error("cannot encode an event", "error", err)
			continue
		}
		events = append(events, e)
	}
	return events
}
