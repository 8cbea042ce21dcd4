package node

import (
	"context"
	"maps"
	"math/bits"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// memory provides buffers for payloads, and limits their total size across all connections that
// share it. Buffers are pooled, because touching fresh memory costs several times as much as
// copying into warm memory.
//
// While a request waits for memory, slow external clients lose their buffers: see
// conn.reclaimMemory.
type memory struct {
	limit int64
	inUse *semaphore.Weighted

	mu         sync.Mutex
	holders    map[*conn]int // number of buffers that each external client holds
	waiting    int
	reclaiming bool
}

// bufferPools has one pool for each size class, shared by all budgets.
var bufferPools [maxClass]sync.Pool

// buffer holds a payload in pooled memory. It must be freed exactly once.
type buffer struct {
	b      []byte // the payload; its length is the size that was requested
	class  int
	owner  *memory
	holder *conn
	// A reply buffer also counts against its connection's budget (see outbox.allocate). The field
	// ahead is that budget, and part is the number of bytes charged to it until the buffer is
	// freed. For other buffers, ahead is nil.
	ahead *semaphore.Weighted
	part  int64
}

func newMemory(limit int64) *memory {
	return &memory{limit: limit, inUse: semaphore.NewWeighted(limit), holders: make(map[*conn]int)}
}

// get waits until n bytes of the budget are free, and returns a buffer of that size. If n exceeds
// the whole budget, get waits until all of the budget is free.
//
// holder is the external connection that will use the buffer. If its client is too slow, the buffer
// can be reclaimed. With a nil holder, the buffer is never reclaimed.
func (m *memory) get(ctx context.Context, n int64, holder *conn) (*buffer, error) {
	_, capacity := classOf(n)
	if part := min(capacity, m.limit); !m.inUse.TryAcquire(part) {
		m.wait(1)
		err := m.inUse.Acquire(ctx, part)
		m.wait(-1)
		if err != nil {
			return nil, err
		}
	}
	buf := newBuffer(n)
	buf.owner, buf.holder = m, holder
	if holder != nil {
		m.mu.Lock()
		m.holders[holder]++
		m.mu.Unlock()
	}
	return buf, nil
}

// newBuffer returns a pooled buffer of n bytes that is not charged to any budget.
func newBuffer(n int64) *buffer {
	class, capacity := classOf(n)
	buf, ok := bufferPools[class].Get().(*buffer)
	if !ok {
		buf = &buffer{b: make([]byte, capacity), class: class}
	}
	buf.b = buf.b[:n]
	return buf
}

func (b *buffer) free() {
	if b == nil {
		return
	}
	if b.owner == nil {
		bufferPools[b.class].Put(b)
		return
	}
	m, lent := b.owner, min(int64(cap(b.b)), b.owner.limit)
	if b.ahead != nil {
		b.ahead.Release(b.part)
		b.ahead = nil
	}
	if c := b.holder; c != nil {
		m.mu.Lock()
		m.holders[c]--
		if m.holders[c] == 0 {
			delete(m.holders, c)
		}
		m.mu.Unlock()
	}
	b.owner, b.holder = nil, nil
	bufferPools[b.class].Put(b) // b must not be used after this, because another request may take it
	m.inUse.Release(lent)
}

// reclaimInterval is how often slow clients are checked while a request waits for memory.
const reclaimInterval = 50 * time.Millisecond

// wait counts the requests that are waiting for memory. n is 1 when a request begins to wait, and
// -1 when it stops. While any request is waiting, m.reclaim runs every reclaimInterval.
func (m *memory) wait(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.waiting += n
	if m.waiting > 0 && !m.reclaiming {
		m.reclaiming = true
		time.AfterFunc(reclaimInterval, m.reclaim)
	}
}

// reclaim makes slow clients release their memory.
func (m *memory) reclaim() {
	m.mu.Lock()
	var holders []*conn
	m.reclaiming = m.waiting > 0
	if m.reclaiming {
		holders = slices.Collect(maps.Keys(m.holders))
		time.AfterFunc(reclaimInterval, m.reclaim)
	}
	m.mu.Unlock()
	for _, c := range holders {
		c.reclaimMemory()
	}
}

// budgets holds the memory for one class of connections, either in-process or external.
type budgets struct {
	requests *memory // for request payloads; an external client must first prove to be fast
	replies  *memory // for reply payloads; an external client must first prove to be fast

	// The remaining budgets are only for external clients that have not yet proved to be fast, so
	// that such clients compete only with each other.
	//
	//   - small holds the beginning of a request payload, up to firstStep bytes. The request gets
	//     no other memory until those bytes have arrived.
	//   - newRequests then provides the full-size buffer, if the payload is longer.
	//   - huge takes the place of newRequests for payloads of more than hugeRequest bytes.
	//   - newReplies holds reply payloads.
	small, newRequests, huge, newReplies *memory
}

const hugeRequest = 8 << 20

// internalBudgets returns the budgets for in-process connections, which are trusted.
func internalBudgets(limit int64) *budgets {
	return &budgets{requests: newMemory(limit), replies: newMemory(limit)}
}

func externalBudgets(limit int64) *budgets {
	return &budgets{
		requests: newMemory(limit / 2), replies: newMemory(limit / 2),
		small: newMemory(limit / 8), newRequests: newMemory(limit / 4), huge: newMemory(limit / 8),
		newReplies: newMemory(limit / 4),
	}
}

// Pooled buffers have four size classes for each power of two, so at most a fifth of a buffer is
// wasted. In particular, a payload just above a power of two, such as a chunk plus its header, does
// not take twice its size.
const (
	minBuffer = 1 << 10
	maxClass  = 4 * 54
)

func classOf(n int64) (class int, capacity int64) {
	if n <= minBuffer {
		return 0, minBuffer
	}
	// Find the powers of two with 2^k < n <= 2^(k+1). That range is divided into four equal steps,
	// and the capacity is n rounded up to a whole step.
	k := bits.Len64(uint64(n-1)) - 1
	step := int64(1) << (k - 2)
	quarter := (n - 1 - 1<<k) / step // 0..3
	return 4*(k-10) + int(quarter) + 1, 1<<k + (quarter+1)*step
}
