package webhook

import (
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var lagging = problem.Define("webhook-lagging", problem.Warning)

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
