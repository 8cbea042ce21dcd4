package webhook

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// SetEndpoints replaces the endpoints of the configuration. An unchanged endpoint is not disturbed.
// A changed one keeps its queue if it has the same name and format, so that correcting a URL loses
// no event. The events of any other endpoint are lost.
func (n *Notifier) SetEndpoints(configured []config.Endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	configured = enabled(configured)
	n.setAlertEndpoints(configured)
	configured = slices.DeleteFunc(configured, func(c config.Endpoint) bool { return c.Problems })
	running := make(map[string]*endpoint)
	for _, e := range n.endpoints {
		if e.isIn(configured) {
			running[e.Name] = e
			continue
		}
		e.interrupt()
		e.task.Skip()
	}
	n.endpoints = nil
	isUsed := make(map[*queue]bool)
	for _, c := range configured {
		e := running[c.Name]
		if e == nil {
			e = newEndpoint(c, n.queueOf(owner{Name: c.Name, Format: formatNamed(c.Format).name}), n.opt.Tasks)
			e.client.Transport = n.opt.transport
			go e.run()
		}
		n.endpoints = append(n.endpoints, e)
		isUsed[e.queue] = true
	}
	for key, q := range n.queues {
		if q.Team == "" && !isUsed[q] {
			n.logUnsent(q, false)
			q.loseAll(endpointGone)
			delete(n.queues, key)
		}
	}
}

// setAlertEndpoints replaces n.alertEndpoints. It requires n.mu.
func (n *Notifier) setAlertEndpoints(configured []config.Endpoint) {
	for _, e := range n.alertEndpoints {
		if !e.isIn(configured) {
			e.task.Skip()
		}
	}
	n.alertEndpoints = nil
	for _, c := range configured {
		if c.Problems {
			e := newEndpoint(c, nil, n.opt.Tasks)
			e.client.Transport = n.opt.transport
			n.alertEndpoints = append(n.alertEndpoints, e)
		}
	}
}

// isIn reports whether the configuration has the endpoint without a change.
func (e *endpoint) isIn(configured []config.Endpoint) bool {
	return slices.ContainsFunc(configured, func(c config.Endpoint) bool { return reflect.DeepEqual(e.Endpoint, withDefaults(c)) })
}

// enabled returns the endpoints that are not disabled, with unique names. The configuration allows
// duplicates, but they would share one task status, in which one endpoint's successes would hide
// another's failures.
func enabled(configured []config.Endpoint) (list []config.Endpoint) {
	for i, c := range configured {
		if c.Disabled {
			continue
		}
		if slices.ContainsFunc(list, func(other config.Endpoint) bool { return other.Name == c.Name }) {
			c.Name = fmt.Sprintf("%s[%d]", c.Name, i)
		}
		list = append(list, c)
	}
	return list
}
