package webhook

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// SetEndpoints replaces the endpoints of the configuration. An unchanged endpoint is not disturbed.
// A changed one keeps its queue if it has the same name and format, so that correcting a URL loses
// no event. The events of any other endpoint are logged as unsent.
func (n *Notifier) SetEndpoints(configured []config.Endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	previous := make(map[string]*endpoint)
	for _, e := range n.endpoints {
		previous[e.Name] = e
	}
	n.endpoints = nil
	for _, c := range enabled(configured) {
		e := previous[c.Name]
		delete(previous, c.Name)
		if e == nil || !reflect.DeepEqual(e.Endpoint, withDefaults(c)) {
			e = n.replace(e, c)
		}
		n.endpoints = append(n.endpoints, e)
	}
	for _, removed := range previous {
		removed.interrupt()
		removed.logUnsent()
		removed.task.Skip()
	}
}

// replace starts an endpoint in the place of old, which may be nil.
func (n *Notifier) replace(old *endpoint, c config.Endpoint) *endpoint {
	e := newEndpoint(c, n.tasks, n.log, func() { n.lost.Add(1) })
	if old == nil {
		return e
	}
	old.interrupt()
	old.task.Skip()
	if old.format.mediaType != e.format.mediaType {
		old.logUnsent()
		return e
	}
	for _, event := range old.waiting {
		e.enqueue(event)
	}
	return e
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
