package peers

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

const (
	messagesPath = "/consensus/messages"
	piecePath    = "/consensus/piece"
	// contextParameter carries SnapshotPart.Context in the query, where older versions ignore it.
	contextParameter = "context"

	maxQueue      = 4096     // messages for a member
	maxQueueBytes = 32 << 20 // of them, unless a single one is larger
	maxMessage    = 64 << 20 // bytes

	// A connection with messages says something each second, and breaks when the peer does not confirm it.
	// TCP alone would take minutes to notice, and to go on after the network was interrupted.
	confirmEvery = time.Second
	lostAfter    = 5 * time.Second

	minPause = 50 * time.Millisecond // before the next attempt to connect
	maxPause = time.Second
)

var errNoMember = errors.New("the address of the member is not known")

// Network carries messages and pieces to the other members; it is a consensus.Network.
type Network struct {
	calls   *Client
	streams *Client // with connections of their own

	mu      sync.Mutex
	members map[uint64]*member
	closed  bool
	all     sync.WaitGroup
}

var _ consensus.Network = (*Network)(nil)

// NewNetwork returns a network without members, which makes its calls with c.
func NewNetwork(c *Client) *Network {
	streams := NewClient(c.keys, c.self)
	streams.Dial = c.Dial
	return &Network{calls: c, streams: streams, members: map[uint64]*member{}}
}

// member is another member at an address.
type member struct {
	id      uint64
	address string
	end     context.CancelFunc
	queue   chan []byte // messages with their lengths
	queued  atomic.Int64
	failure atomic.Pointer[error] // nil: connected, or the first attempt goes on
}

// SetAddress says where a member is now. Without an address, it is nowhere.
func (n *Network) SetAddress(id uint64, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.members[id]
	if n.closed || old != nil && old.address == address {
		return
	}
	if old != nil {
		old.end()
		delete(n.members, id)
	}
	if address != "" {
		ctx, end := context.WithCancel(context.Background())
		m := &member{id: id, address: address, end: end, queue: make(chan []byte, maxQueue)}
		n.members[id] = m
		n.all.Go(func() { n.connect(ctx, m) })
	}
}

// Close ends all connections with messages. Calls go on.
func (n *Network) Close() {
	n.mu.Lock()
	n.closed = true
	for _, m := range n.members {
		m.end()
	}
	n.mu.Unlock()
	n.all.Wait()
	n.streams.Close()
}

func (n *Network) member(id uint64) *member {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.members[id]
}

// Err returns why messages do not reach a member; nil if they do, or if nobody knows yet.
func (n *Network) Err(id uint64) error {
	m := n.member(id)
	if m == nil {
		return errNoMember
	}
	if err := m.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Call is Client.Call to a member. Nobody else will answer.
func (n *Network) Call(ctx context.Context, id uint64, path string, body io.Reader) (*http.Response, error) {
	m := n.member(id)
	if m == nil {
		return nil, errNoMember
	}
	return n.calls.call(ctx, id, m.address, path, body)
}

// SendSnapshotPart implements consensus.Network.
func (n *Network) SendSnapshotPart(ctx context.Context, to uint64, p consensus.SnapshotPart) error {
	b, err := encodePiece(p)
	if err != nil {
		return err
	}
	resp, err := n.Call(ctx, to, piecePath+"?"+contextParameter+"="+hex.EncodeToString(p.Context), bytes.NewReader(b))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// Send implements consensus.Network. A message gets lost if its member cannot be reached, or is too slow.
func (n *Network) Send(msg *pb.Message) {
	m := n.member(msg.GetTo())
	if m == nil || m.failure.Load() != nil {
		return
	}
	size := proto.Size(msg)
	if queued := m.queued.Load(); size > maxMessage || queued > 0 && queued+int64(size) > maxQueueBytes {
		return
	}
	b, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(binary.LittleEndian.AppendUint32(make([]byte, 0, 4+size), uint32(size)), msg)
	if err != nil {
		return
	}
	m.queued.Add(int64(len(b)))
	select {
	case m.queue <- b:
	default:
		m.queued.Add(-int64(len(b)))
	}
}

// connect sends messages to a member, and connects again and again.
func (n *Network) connect(ctx context.Context, m *member) {
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		began := time.Now()
		err := m.stream(ctx, n.streams)
		if m.failure.Swap(&err) == nil {
			n.calls.Close() // connections that may be dead, too
		}
		for len(m.queue) > 0 {
			m.queued.Add(-int64(len(<-m.queue)))
		}
		if time.Since(began) > maxPause {
			pause = minPause
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// stream sends messages until something fails.
func (m *member) stream(ctx context.Context, c *Client) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	lost := time.AfterFunc(3*connectTimeout, func() { end(fmt.Errorf("%s: does not answer", m.address)) })
	defer lost.Stop()
	ticks := time.NewTicker(confirmEvery)
	defer ticks.Stop()
	resp, err := c.call(ctx, m.id, m.address, messagesPath, &outbox{member: m, ctx: ctx, replaced: c.keys.ring.Load().replaced, ticks: ticks.C, rest: make([]byte, 4)})
	if err == nil {
		defer resp.Body.Close()
		m.failure.Store(nil)
		for b := make([]byte, 16); err == nil; _, err = resp.Body.Read(b) {
			lost.Reset(lostAfter)
		}
		err = fmt.Errorf("%s: %w", m.address, errEnded)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// outbox is the body of a request with messages, which does not end by itself.
type outbox struct {
	*member
	ctx      context.Context
	replaced <-chan struct{}
	ticks    <-chan time.Time
	rest     []byte // of what has begun
}

func (o *outbox) Read(b []byte) (n int, err error) {
	if len(o.rest) == 0 {
		select {
		case o.rest = <-o.queue:
			o.queued.Add(-int64(len(o.rest)))
		case <-o.ticks:
			o.rest = make([]byte, 4) // an empty message
		case <-o.replaced:
			return 0, io.EOF // to prove the new secrets
		case <-o.ctx.Done():
			return 0, context.Cause(o.ctx)
		}
	}
	for {
		c := copy(b[n:], o.rest)
		n, o.rest = n+c, o.rest[c:]
		if n == len(b) {
			return n, nil
		}
		select {
		case o.rest = <-o.queue: // together they need fewer packets
			o.queued.Add(-int64(len(o.rest)))
		default:
			return n, nil
		}
	}
}
