package bulk

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
)

// Lane is a kind of bulk work with its own queue.
type Lane int

// These are the lanes.
const (
	Download Lane = iota
	Upload
	// Handshake is for the TLS handshakes of clients that connect to a host name.
	Handshake
	// Nameless is for those of clients that connect to an IP address, as the probes of Kubernetes
	// and of load balancers do. A probe therefore does not wait for thousands of nodes.
	Nameless
	lanes
)

// rotation is the order in which the lanes get turns. Handshakes get the most, because they precede
// small requests too, and because clients give up on them first.
var rotation = [...]Lane{
	Handshake, Nameless, Handshake, Nameless, Handshake, Nameless, Handshake, Nameless, Download,
	Handshake, Nameless, Handshake, Nameless, Handshake, Nameless, Handshake, Nameless, Upload,
}

const (
	// quantum is the length of a turn. It is about the longest time for which bulk work delays one
	// step of a small request.
	quantum = 500 * time.Microsecond
	// reservedShare is the reciprocal of the share of the processors that bulk work gets even if
	// they are never idle. The share is small because a turn can last several quanta, as in a
	// throttled container. Long turns must not earn more turns than they have used.
	reservedShare = 16
	// processorsPerTurn sets the least number of turns that start at once, so that one dispatcher
	// can keep many processors busy.
	processorsPerTurn = 4
	// maxBurst limits how many turns start at once for each processor.
	maxBurst = 4
	// accountLifetime is how long a client keeps its seniority, and how long its service counts.
	accountLifetime = time.Minute
)

// Scheduler hands out turns. It is safe for concurrent use.
type Scheduler struct {
	idle      idleWaiter
	transfers atomic.Int64           // the number of transfers that have begun and not ended
	sequence  atomic.Uint64          // numbers the connections and the clients
	accounts  expiring.Map[*account] // by the address of the client

	mu          sync.Mutex
	queues      [lanes]queue
	position    int // the index in rotation of the lane to try next
	dispatching bool
}

// idleWaiter detects idle processors.
type idleWaiter interface {
	// wait returns when a processor is idle, or after a bounded time if none becomes idle. It is
	// not safe for concurrent use.
	wait()
	// close frees the resources. Afterwards, wait returns without waiting for an idle processor.
	close()
}

// New returns a Scheduler, which must be closed. It fails if the process cannot open more files.
func New() (*Scheduler, error) {
	idle, err := newIdleWaiter()
	if err != nil {
		return nil, err
	}
	return &Scheduler{idle: idle}, nil
}

// Close frees the scheduler's resources. Remaining work continues at normal priority.
func (s *Scheduler) Close() { s.idle.close() }

// Turns returns how many turns have started after waiting in a lane.
func (s *Scheduler) Turns(lane Lane) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queues[lane].turns
}

// isContended reports whether the transfers could occupy all processors. A single transfer never
// waits for a turn.
func (s *Scheduler) isContended() bool {
	n := s.transfers.Load()
	return n > 1 && n >= int64(runtime.GOMAXPROCS(0))
}

// account records the recent downloads of one client.
type account struct {
	rank    uint64 // lower for clients that have begun to wait earlier
	service atomic.Uint64
}

func (s *Scheduler) accountOf(client string) *account {
	a, ok := s.accounts.Get(client)
	if !ok {
		a = &account{rank: s.sequence.Add(1)}
		s.accounts.Put(client, a, accountLifetime)
	}
	return a
}

// await waits for a turn, or until ctx ends.
func (s *Scheduler) await(ctx context.Context, lane Lane, order standing) {
	s.mu.Lock()
	waiter := s.queues[lane].push(order)
	if !s.dispatching {
		s.dispatching = true
		go s.dispatch()
	}
	s.mu.Unlock()
	select {
	case <-waiter.turn:
	case <-ctx.Done():
		s.mu.Lock()
		s.queues[lane].remove(waiter) // This does nothing if the turn has just started.
		s.mu.Unlock()
	}
}

// dispatch starts turns until all queues are empty.
func (s *Scheduler) dispatch() {
	for more := true; more; {
		began := time.Now()
		s.idle.wait()
		more = s.start(turnsAfter(time.Since(began), runtime.GOMAXPROCS(0)))
	}
}

// turnsAfter returns how many turns to start after waiting for an idle processor. A long wait earns
// more turns, so that other work cannot starve the transfers.
func turnsAfter(waited time.Duration, processors int) int {
	earned := int(waited/quantum) * processors / reservedShare
	return min(max(earned, processors/processorsPerTurn, 1), maxBurst*processors)
}

// start starts up to n turns, and reports whether more work is waiting. If not, the dispatcher must
// exit.
func (s *Scheduler) start(n int) (more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n > 0 && s.waiting() > 0 {
		lane := rotation[s.position]
		queue := &s.queues[lane]
		s.position = (s.position + 1) % len(rotation)
		if queue.len() > 0 {
			close(queue.pop().turn)
			n--
		}
	}
	s.dispatching = s.waiting() > 0
	return s.dispatching
}

// waiting returns the total length of the queues. The caller must hold s.mu.
func (s *Scheduler) waiting() (n int) {
	for i := range s.queues {
		n += s.queues[i].len()
	}
	return n
}
