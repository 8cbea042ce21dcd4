package elliptics

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// call is one request and its reply.
type call struct {
	pool     *sync.Pool
	trans    uint64
	head     []byte // the request's encoded header and I/O attribute
	data     [][]byte
	cost     int64
	timer    *time.Timer
	finished atomic.Bool // the result is final, or the caller has stopped waiting
	done     chan struct{}
	packets  []packet
	bytes    int64 // total size of the reply packets
	err      error

	// conn.mu guards these fields; see progress.go.
	burst      uint64 // the first transaction number of its burst
	progressed time.Time

	// These arrays are the initial storage for the slices head and packets, respectively. They are
	// large enough for nearly every request, which saves two allocations.
	buf [wire.HeaderSize + wire.IOAttrSize]byte
	one [1]packet
}

func (c *Client) newCall(h *wire.Header, attr *wire.IOAttr, data [][]byte, cost int64, timeout time.Duration) *call {
	p, ok := c.calls.Get().(*call)
	if !ok {
		p = &call{pool: &c.calls, done: make(chan struct{}, 1), timer: time.NewTimer(timeout)}
		p.packets = p.one[:0]
	}
	p.head = h.Append(p.buf[:0])
	if attr != nil {
		p.head = attr.Append(p.head)
	}
	p.trans = h.Trans
	p.data = data
	p.cost = cost
	p.timer.Reset(timeout)
	return p
}

// lendsPayload reports whether the request is sent from its caller's memory, instead of a copy.
func (p *call) lendsPayload() bool {
	return slices.ContainsFunc(p.data, func(d []byte) bool { return len(d) > copyLimit })
}

// finish completes a call with the result err, unless the call is already finished. The caller must
// not use the call afterwards, because the waiting goroutine may return it to the pool.
func (p *call) finish(err error) {
	if p.finished.CompareAndSwap(false, true) {
		p.err = err
		p.done <- struct{}{}
	}
}

// result returns the error of a finished call, or the call itself if it has a reply.
func (p *call) result() (*call, error) {
	if p.err != nil {
		return nil, p.err
	}
	return p, nil
}

// last returns the final packet of the reply.
func (p *call) last() *packet { return &p.packets[len(p.packets)-1] }

// status returns the error that the final packet of the reply reports, or nil. If there is an
// error, status also frees the call.
func (p *call) status() error {
	if s := p.last().header.Status; s != wire.OK {
		release(p.packets)
		p.free()
		return s
	}
	return nil
}

// single returns the first packet of the reply, discards any others, and frees the call.
func (p *call) single() packet {
	first := p.packets[0]
	release(p.packets[1:])
	p.free()
	return first
}

// free returns a call to the pool. The caller must have consumed or copied the packets first. free
// does not release the packets' buffers.
func (p *call) free() {
	clear(p.packets)
	p.packets = p.one[:0]
	p.data = nil
	p.bytes = 0
	p.finished.Store(false)
	p.pool.Put(p)
}

// packet is one packet of a reply. If the payload starts with a wire.IOAttr, the field body holds
// only the bytes after that structure.
type packet struct {
	header wire.Header
	remote *remote
	attr   wire.IOAttr // the decoded I/O attribute; set only for replies to READ
	body   []byte
	pooled *[]byte
}

// packetOverhead is the estimated memory of a reply packet in addition to its payload.
const packetOverhead = 512

// maxSkipFactor determines how the client handles a reply packet that exceeds Config.MaxReply. A
// packet of up to maxSkipFactor times that limit is read and discarded, and the connection stays
// open. A larger packet is a protocol error, which closes the connection.
const maxSkipFactor = 64

func release(packets []packet) {
	for _, p := range packets {
		putBuffer(p.pooled)
	}
}
