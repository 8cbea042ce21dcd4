package bulk

import (
	"container/heap"
	"container/list"
	"slices"
	"time"
)

const (
	// stormLength is the length above which a queue prefers senior waiters. It is more than one
	// client's downloads, so that a single large pull delays nobody.
	stormLength = 64
	// fairShare is the reciprocal of the share of a storm's turns that go to the least served
	// client instead of the most senior one.
	fairShare = 16
	// maxWait is the time after which a waiter goes before senior ones. containerd waits 30 seconds
	// for the header of a response.
	maxWait = 10 * time.Second
)

// standing orders the waiters of a storm, with lower numbers first.
type standing struct {
	rank       uint64 // the client's seniority
	connection uint64 // decides among clients that share an address
	service    uint64 // how many turns the client has requested, on all of its connections
}

// ticket is a waiter's place in a queue.
type ticket struct {
	turn    chan struct{} // closed to start the turn
	arrived time.Time
	element *list.Element // the place in queue.byArrival; nil once the ticket has left

	bySeniority, byService heapEntry
}

// queue is a priority queue with aging. It is first in, first out while it is short, and among
// waiters of equal standing.
type queue struct {
	byArrival   list.List
	bySeniority ticketHeap
	byService   ticketHeap
	arrivals    uint64
	turns       uint64
}

func (q *queue) len() int { return q.byArrival.Len() }

func (q *queue) push(s standing) *ticket {
	q.arrivals++
	t := &ticket{turn: make(chan struct{}), arrived: time.Now()}
	t.element = q.byArrival.PushBack(t)
	t.bySeniority = heapEntry{ticket: t, key: heapKey{s.rank, s.connection, q.arrivals}}
	t.byService = heapEntry{ticket: t, key: heapKey{s.service, q.arrivals}}
	heap.Push(&q.bySeniority, &t.bySeniority)
	heap.Push(&q.byService, &t.byService)
	return t
}

// pop removes the ticket whose turn is next. The queue must not be empty.
func (q *queue) pop() (next *ticket) {
	q.turns++
	oldest := q.byArrival.Front().Value.(*ticket)
	switch {
	case q.len() <= stormLength, time.Since(oldest.arrived) >= maxWait:
		next = oldest
	case q.turns%fairShare == 0:
		next = q.byService[0].ticket
	default:
		next = q.bySeniority[0].ticket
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
	heap.Remove(&q.bySeniority, t.bySeniority.index)
	heap.Remove(&q.byService, t.byService.index)
	t.element = nil
}

// heapKey is compared lexicographically.
type heapKey [3]uint64

// heapEntry is a ticket's place in a ticketHeap.
type heapEntry struct {
	ticket *ticket
	key    heapKey
	index  int
}

// ticketHeap implements heap.Interface.
type ticketHeap []*heapEntry

func (h ticketHeap) Len() int { return len(h) }

func (h ticketHeap) Less(i, j int) bool { return slices.Compare(h[i].key[:], h[j].key[:]) < 0 }

func (h ticketHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

func (h *ticketHeap) Push(x any) {
	entry := x.(*heapEntry)
	entry.index = len(*h)
	*h = append(*h, entry)
}

func (h *ticketHeap) Pop() any {
	last := len(*h) - 1
	entry := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return entry
}
