package replicated

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Content is a chunk, which is written once and never changes.
type Content struct {
	Attributes
	Data []byte
}

// Attributes are what is stored with content.
type Attributes struct {
	Timestamp format.Timestamp
	Flags     uint64
}

// Peers reaches the other machines. Each method has the same name as, or says, what the other
// machine does.
type Peers interface {
	consensus.Network
	// Give has another machine Take content, whose data are size bytes of a reader.
	Give(ctx context.Context, to uint64, id wire.ID, a Attributes, data io.Reader, size int64) error
	// Fetch returns what Content returns there, also wire.ErrNotFound and wire.ErrChecksum.
	Fetch(ctx context.Context, from uint64, id wire.ID) (Content, error)
	// Record returns what Record returns there, also wire.ErrChecksum.
	Record(ctx context.Context, from uint64, id wire.ID) (r consensus.Record, index uint64, err error)
	// List returns what List returns there.
	List(ctx context.Context, from uint64, first wire.ID) (ids []wire.ID, complete bool, err error)
	// Missed has another machine call Backfill.
	Missed(ctx context.Context, to uint64) error
}

const (
	// contentTimeout is how long a machine may take for a chunk that nobody waits for any more.
	contentTimeout = time.Minute
	// maxSending bounds the chunks that wait for one machine, of up to 4 MiB each.
	maxSending = 16
	listLength = 4096
	coldSize   = 1 << 20 // bytes
)

// content is what a machine knows of the content on the others.
type content struct {
	all       sync.WaitGroup // goroutines
	backfill  backfill
	receiving *semaphore.Weighted // see Admit

	mu      sync.Mutex
	closed  bool
	sending map[uint64]*semaphore.Weighted
	missed  map[uint64]*lack
}

func (c *content) init() {
	c.sending, c.missed = map[uint64]*semaphore.Weighted{}, map[uint64]*lack{}
	c.receiving = semaphore.NewWeighted(maxReceiving)
	c.backfill.init()
}

// start calls f on another goroutine, or returns false after close.
func (c *content) start(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.all.Go(f)
	}
	return !c.closed
}

// close waits for all goroutines.
func (c *content) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.all.Wait()
}

func (c *content) slots(member uint64) *semaphore.Weighted {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sending[member] == nil {
		c.sending[member] = semaphore.NewWeighted(maxSending)
	}
	return c.sending[member]
}

// Take stores a copy of another machine's content, and returns when it is durable. A large one does not
// stay in the page cache: every push to the cluster would displace what this machine's clients pull.
func (s *Store) Take(ctx context.Context, id wire.ID, c Content) error {
	return s.keep(ctx, id, c.Attributes, [][]byte{c.Data}, len(c.Data) >= coldSize, func() {})
}

// keep stores content on this machine, and returns when it is durable. It calls written before it waits for that.
func (s *Store) keep(ctx context.Context, id wire.ID, a Attributes, data [][]byte, cold bool, written func()) error {
	old, err := s.records.Get(ctx, id, false)
	if err != nil || !old.Exists && old.Index > 0 { // it was removed meanwhile
		return err
	}
	wait, err := s.records.PutContent(ctx, id, nodelink.Content{Timestamp: timeOf(a.Timestamp), UserFlags: a.Flags, Data: data, Cold: cold})
	written()
	if err == nil {
		err = wait(ctx)
	}
	s.own.Wrote(ctx, s.group, data, err)
	return err
}

// Content returns the content with an id from this machine.
func (s *Store) Content(ctx context.Context, id wire.ID) (Content, error) {
	r, err := s.records.Get(ctx, id, true)
	if err == nil && (!r.Exists || format.RecordKindOf(r.UserFlags) != format.RecordChunk) {
		err = wire.ErrNotFound
	}
	return Content{Attributes{timestampOf(r.Timestamp), r.UserFlags}, r.Data}, err
}

// others are the machines of the cluster without this one.
func (s *Store) others() []uint64 {
	status := s.Member().Status()
	return slices.DeleteFunc(slices.Concat(status.Voters, status.Learners), func(m uint64) bool { return m == s.id() })
}

// lack is what a machine misses, and has to know.
type lack struct {
	gaps, told uint64 // told is how many of the gaps it knows
	telling    bool
}

// miss has a machine find out what it lacks, as soon as it answers.
func (s *Store) miss(member uint64) {
	if member == s.id() {
		s.Backfill()
		return
	}
	s.content.mu.Lock()
	l := s.content.missed[member]
	if l == nil {
		l = &lack{}
		s.content.missed[member] = l
	}
	l.gaps++
	telling := l.telling
	l.telling = true
	s.content.mu.Unlock()
	if !telling {
		s.content.start(func() { s.tell(member, l) })
	}
}

// tell tells a machine that it lacks something, until it knows of the last gap.
func (s *Store) tell(member uint64, l *lack) {
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, maxBackfillRetry) {
		sleep(s.life, wait)
		s.content.mu.Lock()
		gaps := l.gaps
		s.content.mu.Unlock()
		ctx, cancel := context.WithTimeout(s.life, contentTimeout)
		err := s.peers.Missed(ctx, member)
		cancel()
		s.content.mu.Lock()
		if err == nil {
			l.told = gaps
		}
		done := l.told == l.gaps || s.life.Err() != nil || !slices.Contains(s.others(), member)
		l.telling = !done
		s.content.mu.Unlock()
		if done {
			return
		}
	}
}

// Missed returns the machines that lack something and do not know it yet.
func (s *Store) Missed() (members []uint64) {
	others := s.others()
	s.content.mu.Lock()
	defer s.content.mu.Unlock()
	for m, l := range s.content.missed {
		if l.told < l.gaps && slices.Contains(others, m) {
			members = append(members, m)
		}
	}
	return members
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
