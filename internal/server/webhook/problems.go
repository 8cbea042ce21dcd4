package webhook

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	lagging    = problem.Define("webhook-lagging", problem.Warning)
	eventsLost = problem.Define("webhook-events-lost", problem.Warning)
)

// lossWarningTime is how long a loss remains a problem.
const lossWarningTime = 24 * time.Hour

// Problems reports the endpoints that accept events, but so slowly that one has waited for longer
// than grace. An endpoint that refuses events is a failing task instead.
func (n *Notifier) Problems(grace time.Duration) (list []problem.Problem) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, e := range n.endpoints {
		if e.isFailing.Load() || e.queue.isHeldBack() || e.queue.lag() <= grace {
			continue
		}
		p := lagging.New(fmt.Sprintf("The webhook %q cannot keep up. Events that wait: %d.", e.Name, e.queue.length()),
			"Make the receiver respond sooner, or wait for the end of a burst. Once the queue is empty, you can filter the events with ignore and repositories.")
		list = append(list, p.Dismissible(e.Name))
	}
	return list
}

// LossProblems reports the endpoints that have recently lost an event other than a minor one, and
// recent damage to the journal.
func (n *Notifier) LossProblems() (list []problem.Problem) {
	for _, l := range n.shared.recent.list() {
		at := l.At.Format(time.RFC3339)
		cause := fmt.Sprintf("The webhook %q has lost events, most recently at %s, because %s.", l.Endpoint, at, l.Reason)
		remedy := `Check that the receiver knows the current releases. The log has the events as "dropped an event" or "unsent event".`
		if l.Reason == fileDamaged {
			cause = fmt.Sprintf("The start at %s has found the file of the waiting webhook events damaged, so events may be lost.", at)
			remedy = "Check the disk, and that the receivers know the current releases."
		}
		list = append(list, eventsLost.New(cause, remedy+" This warning ends after a day.").Dismissible(l.Endpoint))
	}
	return list
}

// recentLoss is the latest loss of an endpoint of the configuration. It is stored.
type recentLoss struct {
	Endpoint string    `json:"endpoint,omitempty"` // "" for damage, which can affect any webhook
	At       time.Time `json:"at"`
	Reason   reason    `json:"reason"`
}

type recentLosses struct {
	mu         sync.Mutex
	byEndpoint map[string]recentLoss
}

func (s *queues) noteLoss(l recentLoss) {
	s.recent.set(l)
	s.journal.add(record{Loss: l})
}

func (r *recentLosses) set(l recentLoss) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byEndpoint == nil {
		r.byEndpoint = make(map[string]recentLoss)
	}
	r.byEndpoint[l.Endpoint] = l
}

// list forgets the losses that are older than lossWarningTime, and returns the others.
func (r *recentLosses) list() []recentLoss {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byEndpoint, func(_ string, l recentLoss) bool { return time.Since(l.At).Abs() > lossWarningTime })
	return slices.Collect(maps.Values(r.byEndpoint))
}
