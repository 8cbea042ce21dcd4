package webhook

import (
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// intent says that a request is about to set tags. It is stored.
type intent struct {
	Repository string `json:"repository"`
	User       string `json:"user,omitempty"`
	// Since is a time of the storage's clock, before the request's first write.
	Since time.Time `json:"since"`
	Via   address   `json:"via"`

	isExpired bool // it was older than maxStop at the start
}

// Intend stores that a request is about to cause the event e, so that the next start announces its
// tags if a crash comes in between. If e has no tags, they are not known yet. Intend waits for the
// disk like Notify.
//
// The result is nil if nothing is stored. Otherwise, the caller must call it once it has passed all
// events to Notify. It may be called repeatedly.
func (n *Notifier) Intend(r *http.Request, e api.Event) (end func()) {
	if n.shared.journal == nil {
		return nil
	}
	queues := n.queuesExpecting(e)
	if len(queues) == 0 {
		return nil
	}
	number := n.shared.numbers.Add(1)
	i := intent{Repository: e.Repository, User: e.User, Since: n.opt.Now().UTC(), Via: n.addressOf(r)}
	for _, q := range queues {
		q.openIntent(number, i)
	}
	n.awaitJournal(r)
	closeAll := sync.OnceFunc(func() {
		for _, q := range queues {
			q.closeIntent(number)
		}
		n.awaitJournal(r)
	})
	// After a failed sync, nobody ends the intent, which would claim all of the user's later tags.
	expiry := time.AfterFunc(maxStop, closeAll)
	return func() {
		expiry.Stop()
		closeAll()
	}
}

// queuesExpecting returns the queues of the webhooks that may get the intended event e.
func (n *Notifier) queuesExpecting(e api.Event) (queues []*queue) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, to := range slices.Concat(n.endpoints, n.teams.owning(e.Repository)) {
		isSelected := slices.ContainsFunc(e.Tags, func(tag string) bool { return to.selects(e, tag) })
		if isSelected || (len(e.Tags) == 0 && to.takes(e)) {
			queues = append(queues, to.queue)
		}
	}
	return queues
}

func (q *queue) openIntent(number uint64, i intent) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.intents[number] = i
	q.shared.journal.add(record{Webhook: q.owner, Opened: number, Intent: i})
}

func (q *queue) closeIntent(number uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.intents, number)
	q.shared.journal.add(record{Webhook: q.owner, Closed: number})
}

// allIntents returns the open intents by their numbers, including the restored ones.
func (q *queue) allIntents() map[uint64]intent {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := maps.Clone(q.intents)
	maps.Copy(all, q.restoredIntents)
	return all
}

// interrupted returns the restored intents.
func (q *queue) interrupted() []intent {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.SortedFunc(maps.Values(q.restoredIntents), func(a, b intent) int { return a.Since.Compare(b.Since) })
}

// closeRestoredIntents requires q.mu.
func (q *queue) closeRestoredIntents() {
	for number := range q.restoredIntents {
		q.shared.journal.add(record{Webhook: q.owner, Closed: number})
	}
	clear(q.restoredIntents)
}
