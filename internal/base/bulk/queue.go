package bulk

import (
	"cmp"
	"container/heap"
	"container/list"
	"time"
)

const (
	// stormLength is the length above which a queue prefers senior waiters. It is more than one
	// client's downloads, so that a single large pull delays nobody.
	stormLength = 64
	// fairShare is the reciprocal of the share of a storm's turns that ignore seniority.
	fairShare = 16
	// maxWait is the time after which a waiter goes before senior ones. containerd waits 30 seconds
	// for the header of a response.
	maxWait = 10 * time.Second
)

// seniority orders the waiters of a storm, with lower numbers first. The connection decides among
// clients that share an address.
type seniority struct{ client, connection uint64 }

// ticket is a waiter's place in a queue.
type ticket struct {
	seniority
	turn    chan struct{} // closed to start the turn
	arrived time.Time
	number  uint64        // counts the arrivals
	element *list.Element // the place in queue.byArrival; nil once the ticket has left
	index   int           // the place in queue.bySeniority
}

// queue is a priority queue with aging. It is first in, first out while it is short, and among
// waiters of equal seniority.
type queue struct {
	byArrival   list.List
	bySeniority ticketHeap
	arrivals    uint64
	turns       uint64
}

func (q *queue) len() int { return q.byArrival.Len() }

func (q *queue) push(s seniority) *ticket {
	q.arrivals++
	t := &ticket{seniority: s, turn: make(chan struct{}), arrived: time.Now(), number: q.arrivals}
	t.element = q.byArrival.PushBack(t)
	heap.Push(&q.bySeniority, t)
	return t
}

// pop removes the ticket whose turn is next. The queue must not be empty.
func (q *queue) pop() *ticket {
	q.turns++
	next := q.byArrival.Front().Value.(*ticket)
	isStorm := q.len() > stormLength
	isOverdue := time.Since(next.arrived) >= maxWait
	if isStorm && !isOverdue && q.turns%fairShare != 0 {
		next = q.bySeniority[0]
	}
	q.remove(next)
	return next
}

// remove does nothing if the ticket has already left the queue.
func (q *queue) remove(t *ticket) {
	if t.element == nil {
		return
	}
	q.byArrival.Remove(t.element)
	heap.Remove(&q.bySeniority, t.index)
	t.element = nil
}

// ticketHeap implements heap.Interface.
type ticketHeap []*ticket

func (h ticketHeap) Len() int { return len(h) }

func (h ticketHeap) Less(i, j int) bool {
	a, b := h[i], h[j]
	return cmp.Or(cmp.Compare(a.client, b.client), cmp.Compare(a.connection, b.connection), cmp.Compare(a.number, b.number)) < 0
}

func (h ticketHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

func (h *ticketHeap) Push(x any) {
	t := x.(*ticket)
	t.index = len(*h)
	*h = append(*h, t)
}

func (h *ticketHeap) Pop() any {
	last := len(*h) - 1
	t := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return t
}
