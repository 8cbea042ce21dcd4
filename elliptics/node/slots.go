package node

import "time"

// External clients could saturate all CPUs with requests that read many records, and starve
// everything else. Such requests therefore need one of a limited number of CPU slots. A request
// releases its slot after each record, and while it waits for memory or for its client.

// newCPUSlots returns a semaphore with one slot for every two CPUs.
func newCPUSlots(processors int) chan struct{} { return make(chan struct{}, max(1, processors/2)) }

// acquireSlot waits for a CPU slot. It returns false if the connection is closed.
func (r *request) acquireSlot() bool {
	c := r.conn
	if !c.external || r.hasSlot {
		return c.ctx.Err() == nil
	}
	select {
	case c.node.cpuSlots <- struct{}{}:
		r.hasSlot, r.since = true, clock()
		return true
	case <-c.ctx.Done():
		return false
	}
}

// releaseSlot releases the request's CPU slot, and reports whether it had one.
func (r *request) releaseSlot() bool {
	had := r.hasSlot
	if had {
		r.hasSlot = false
		n := r.conn.node
		n.yieldToOwn(clock() - r.since)
		<-n.cpuSlots
	}
	return had
}

// withoutSlot releases the CPU slot while it calls a function that may block.
func (r *request) withoutSlot(wait func()) {
	had := r.releaseSlot()
	wait()
	if had {
		r.acquireSlot()
	}
}

const (
	// ownPriorityTime is how long external clients are throttled after an in-process request.
	// During that time, they sleep restFactor times as long as they work.
	ownPriorityTime = 200 * time.Millisecond
	restFactor      = 3
	// minRest and maxRest are the shortest and the longest sleep of yieldToOwn, in nanoseconds.
	minRest = int64(time.Millisecond)
	maxRest = int64(100 * time.Millisecond)
)

// yieldToOwn slows down external clients, to give priority to in-process requests. An external
// request calls it after working for workedNanos. If there was an in-process request recently,
// yieldToOwn sleeps in proportion to that work.
//
// The caller keeps its CPU slot or read buffer while it sleeps. Other external clients need the
// same slots and buffers, so they are slowed down too.
func (n *Node) yieldToOwn(workedNanos int64) {
	if clock()-n.ownRequest.Load() > int64(ownPriorityTime) {
		return
	}
	owed := n.owedRest.Add(workedNanos * restFactor)
	if owed < minRest {
		return
	}
	n.owedRest.Store(0)
	n.pause(time.Duration(min(owed, maxRest)))
}

// isIdle reports whether the registry that embeds this node has made no request for
// ownPriorityTime. An external client, such as fsck, can then work at full speed without slowing
// the registry down.
//
// A node is never idle if it listens on TCP, because other machines may be using it. Nor is it idle
// before its first in-process request.
func (n *Node) isIdle() bool {
	last := n.ownRequest.Load()
	return n.cfg.Listen == "" && last != 0 && clock()-last > int64(ownPriorityTime)
}
