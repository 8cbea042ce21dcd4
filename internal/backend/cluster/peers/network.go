package peers

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	messagesPath     = "/consensus/messages"
	snapshotPartPath = "/consensus/piece"
	// contextParameter is the name of the URL query parameter that identifies the transfer to which
	// a snapshot part belongs (SnapshotPart.Context).
	contextParameter = "context"

	// maxQueue and maxQueueBytes limit the send queue of a message stream. The stream drops further
	// messages when its queue has reached either limit.
	maxQueue      = 4096 // maximum number of queued messages
	maxQueueBytes = 32 << 20
	// maxMessage is the size limit for a message, in bytes. It allows for the largest log entry and
	// its framing.
	maxMessage = consensus.MaxEntrySize + 2<<20
	// largeMessage is the size in bytes above which a message is sent on a separate stream
	// (member.bulk), because it would delay heartbeats on a slow link.
	largeMessage = 2 << 20

	// A message stream sends a keepalive every second, and is closed if the peer does not
	// acknowledge anything for five seconds. TCP alone would take minutes to notice that a
	// partition has begun or ended.
	keepaliveInterval = time.Second
	streamTimeout     = 5 * time.Second

	// minBackoff and maxBackoff bound the exponential backoff between connection attempts.
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second
)

var errNoAddress = errors.New("the member's address is unknown")

// Network sends Raft messages and snapshot parts to other members. It implements consensus.Network.
type Network struct {
	calls   *Client
	streams *Client // a separate client for message streams, so that they never wait for a free connection

	mu      sync.Mutex
	members map[uint64]*member
	closed  bool
	all     sync.WaitGroup
}

var (
	_ consensus.Network       = (*Network)(nil)
	_ consensus.CrashDetector = (*Network)(nil)
)

// NewNetwork returns a network that knows no members yet, and makes its calls with c.
func NewNetwork(c *Client) *Network {
	streams := NewClient(c.secrets, c.self)
	streams.Dial = c.Dial
	return &Network{calls: c, streams: streams, members: map[uint64]*member{}}
}

// member holds the outgoing message streams to another member.
type member struct {
	ctx    context.Context // canceled when the member is removed or its address changes
	cancel context.CancelFunc
	main   *stream
	// bulk is a second stream, which is opened as soon as a message exceeds largeMessage, so that
	// heartbeats do not wait behind large entries. From then on it carries all log entries, even
	// small ones, so that the entries stay in order.
	bulk atomic.Pointer[stream]
}

// stream is a queue of outgoing Raft messages for one member, which are sent over one long-running
// request.
type stream struct {
	id      uint64
	address string
	queue   chan []byte // length-prefixed messages
	queued  atomic.Int64
	failure atomic.Pointer[error] // the latest error; nil while connected and during the first attempt
}

// SetAddress sets or changes the address of a member. An empty address removes the member.
func (n *Network) SetAddress(id uint64, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.members[id]
	if n.closed || old != nil && old.main.address == address {
		return
	}
	if old != nil {
		old.cancel()
		delete(n.members, id)
	}
	if address != "" {
		m := &member{}
		m.ctx, m.cancel = context.WithCancel(context.Background())
		m.main = n.openStream(m.ctx, id, address)
		n.members[id] = m
	}
}

// openStream returns a stream that stays connected until ctx ends. The caller holds n.mu.
func (n *Network) openStream(ctx context.Context, id uint64, address string) *stream {
	s := &stream{id: id, address: address, queue: make(chan []byte, maxQueue)}
	if !n.closed {
		n.all.Go(func() { n.connect(ctx, s) })
	}
	return s
}

// Close closes all message streams. It does not interrupt calls.
func (n *Network) Close() {
	n.mu.Lock()
	n.closed = true
	for _, m := range n.members {
		m.cancel()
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

// Err returns why messages do not reach a member. It returns nil while the member is connected, and
// also during the first connection attempt.
func (n *Network) Err(id uint64) error {
	m := n.member(id)
	if m == nil {
		return errNoAddress
	}
	for _, s := range []*stream{m.main, m.bulk.Load()} {
		if s == nil {
			break
		}
		if err := s.failure.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// Refuses implements consensus.CrashDetector. A closed stream alone does not count, because a
// change of the secrets closes the streams too.
func (n *Network) Refuses(id uint64) bool { return errors.Is(n.Err(id), syscall.ECONNREFUSED) }

// Call is like Client.Call for the member with the given ID. A different member at the same address
// refuses the request.
func (n *Network) Call(ctx context.Context, id uint64, path string, body io.Reader) (*http.Response, error) {
	m := n.member(id)
	if m == nil {
		return nil, errNoAddress
	}
	return n.calls.call(ctx, id, m.main.address, path, body)
}

// Send implements consensus.Network. It drops the message if the recipient is unreachable or its
// queue is full.
func (n *Network) Send(msg *pb.Message) {
	m := n.member(msg.GetTo())
	if m == nil {
		return
	}
	size := proto.Size(msg)
	s := n.streamFor(m, msg.GetType(), size)
	if s.failure.Load() != nil || size > maxMessage || s.queued.Load() >= maxQueueBytes {
		return
	}
	b, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(binary.LittleEndian.AppendUint32(make([]byte, 0, 4+size), uint32(size)), msg)
	if err != nil {
		return
	}
	s.queued.Add(int64(len(b)))
	select {
	case s.queue <- b:
	default:
		s.queued.Add(-int64(len(b)))
	}
}

// streamFor returns the stream for a message of the given type and size in bytes.
func (n *Network) streamFor(m *member, kind pb.MessageType, size int) *stream {
	if size > largeMessage {
		n.mu.Lock()
		defer n.mu.Unlock()
		if m.bulk.Load() == nil {
			m.bulk.Store(n.openStream(m.ctx, m.main.id, m.main.address))
		}
	}
	if bulk := m.bulk.Load(); bulk != nil && (size > largeMessage || kind == pb.MsgApp) {
		return bulk
	}
	return m.main
}

// connect keeps a message stream to a member open until ctx ends.
func (n *Network) connect(ctx context.Context, s *stream) {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		began := time.Now()
		err := s.run(ctx, n.streams)
		if s.failure.Swap(&err) == nil {
			n.calls.Close() // Close the idle connections, because they are probably dead too.
		}
		for len(s.queue) > 0 {
			s.queued.Add(-int64(len(<-s.queue)))
		}
		if time.Since(began) > maxBackoff {
			backoff = minBackoff
		}
		if sleep.For(ctx, backoff) != nil {
			return
		}
	}
}

// run sends messages in the body of one request, until the request fails.
func (s *stream) run(ctx context.Context, c *Client) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	lost := time.AfterFunc(3*connectTimeout, func() { end(fmt.Errorf("%s: no response", s.address)) })
	defer lost.Stop()
	ticks := time.NewTicker(keepaliveInterval)
	defer ticks.Stop()
	resp, err := c.call(ctx, s.id, s.address, messagesPath, &outbox{stream: s, ctx: ctx, replaced: c.secrets.creds.Load().replaced, ticks: ticks.C, rest: make([]byte, 4)})
	if err == nil {
		defer resp.Body.Close()
		s.failure.Store(nil)
		for b := make([]byte, 16); err == nil; _, err = resp.Body.Read(b) {
			lost.Reset(streamTimeout)
		}
		err = fmt.Errorf("%s: %w", s.address, errClosed)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// outbox is the endless request body of a message stream.
type outbox struct {
	*stream
	ctx      context.Context
	replaced <-chan struct{}
	ticks    <-chan time.Time
	rest     []byte // the unsent part of the current message
}

func (o *outbox) Read(b []byte) (n int, err error) {
	if len(o.rest) == 0 {
		select {
		case o.rest = <-o.queue:
			o.queued.Add(-int64(len(o.rest)))
		case <-o.ticks:
			o.rest = make([]byte, 4) // An empty message is a keepalive.
		case <-o.replaced:
			// End the stream, so that it reconnects with the new credentials.
			return 0, io.EOF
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
		case o.rest = <-o.queue: // Add the next queued message, because a batch needs fewer packets.
			o.queued.Add(-int64(len(o.rest)))
		default:
			return n, nil
		}
	}
}
