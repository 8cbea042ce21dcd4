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
	messagesPath     = "/consensus/messages"
	snapshotPartPath = "/consensus/piece"
	// contextParameter carries SnapshotPart.Context in the query, where older versions ignore it.
	contextParameter = "context"

	maxQueue      = 4096     // messages queued for one member
	maxQueueBytes = 32 << 20 // bytes queued for one member, unless a single message is larger
	maxMessage    = 64 << 20 // bytes

	// A message stream sends a keepalive every second, and is closed if the peer does not acknowledge anything for
	// five seconds. TCP alone would take minutes to notice a partition, or its end.
	keepaliveInterval = time.Second
	streamTimeout     = 5 * time.Second

	minBackoff = 50 * time.Millisecond // bounds of the exponential backoff between connection attempts
	maxBackoff = time.Second
)

var errNoAddress = errors.New("the member's address is unknown")

// Network sends Raft messages and snapshot parts to other members. It implements consensus.Network.
type Network struct {
	calls   *Client
	streams *Client // for message streams, so that they never wait for a free connection

	mu      sync.Mutex
	members map[uint64]*member
	closed  bool
	all     sync.WaitGroup
}

var _ consensus.Network = (*Network)(nil)

// NewNetwork returns a network that knows no members yet, and makes its calls with c.
func NewNetwork(c *Client) *Network {
	streams := NewClient(c.secrets, c.self)
	streams.Dial = c.Dial
	return &Network{calls: c, streams: streams, members: map[uint64]*member{}}
}

// member is the outgoing message stream to another member.
type member struct {
	id      uint64
	address string
	cancel  context.CancelFunc
	queue   chan []byte // length-prefixed messages
	queued  atomic.Int64
	failure atomic.Pointer[error] // nil while connected, and during the first attempt
}

// SetAddress sets or changes the address of a member. An empty address removes the member.
func (n *Network) SetAddress(id uint64, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.members[id]
	if n.closed || old != nil && old.address == address {
		return
	}
	if old != nil {
		old.cancel()
		delete(n.members, id)
	}
	if address != "" {
		ctx, end := context.WithCancel(context.Background())
		m := &member{id: id, address: address, cancel: end, queue: make(chan []byte, maxQueue)}
		n.members[id] = m
		n.all.Go(func() { n.connect(ctx, m) })
	}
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

// Err returns why messages do not reach a member. It returns nil if they do, and during the first connection attempt.
func (n *Network) Err(id uint64) error {
	m := n.member(id)
	if m == nil {
		return errNoAddress
	}
	if err := m.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Call is like Client.Call for the member with an ID. A different member at the same address refuses the request.
func (n *Network) Call(ctx context.Context, id uint64, path string, body io.Reader) (*http.Response, error) {
	m := n.member(id)
	if m == nil {
		return nil, errNoAddress
	}
	return n.calls.call(ctx, id, m.address, path, body)
}

// SendSnapshotPart implements consensus.Network.
func (n *Network) SendSnapshotPart(ctx context.Context, to uint64, p consensus.SnapshotPart) error {
	b, err := encodePart(p)
	if err != nil {
		return err
	}
	resp, err := n.Call(ctx, to, snapshotPartPath+"?"+contextParameter+"="+hex.EncodeToString(p.Context), bytes.NewReader(b))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// Send implements consensus.Network. It drops the message if the recipient is unreachable or its queue is full.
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

// connect keeps a message stream to a member open until ctx ends.
func (n *Network) connect(ctx context.Context, m *member) {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		began := time.Now()
		err := m.stream(ctx, n.streams)
		if m.failure.Swap(&err) == nil {
			n.calls.Close() // The idle connections are probably dead too.
		}
		for len(m.queue) > 0 {
			m.queued.Add(-int64(len(<-m.queue)))
		}
		if time.Since(began) > maxBackoff {
			backoff = minBackoff
		}
		select {
		case <-time.After(backoff):
		case <-ctx.Done():
			return
		}
	}
}

// stream sends messages in the body of one request, until the request fails.
func (m *member) stream(ctx context.Context, c *Client) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	lost := time.AfterFunc(3*connectTimeout, func() { end(fmt.Errorf("%s: no response", m.address)) })
	defer lost.Stop()
	ticks := time.NewTicker(keepaliveInterval)
	defer ticks.Stop()
	resp, err := c.call(ctx, m.id, m.address, messagesPath, &outbox{member: m, ctx: ctx, replaced: c.secrets.creds.Load().replaced, ticks: ticks.C, rest: make([]byte, 4)})
	if err == nil {
		defer resp.Body.Close()
		m.failure.Store(nil)
		for b := make([]byte, 16); err == nil; _, err = resp.Body.Read(b) {
			lost.Reset(streamTimeout)
		}
		err = fmt.Errorf("%s: %w", m.address, errClosed)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// outbox is the endless request body of a message stream.
type outbox struct {
	*member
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
			return 0, io.EOF // Reconnect with the new credentials.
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
		case o.rest = <-o.queue: // A batch needs fewer packets.
			o.queued.Add(-int64(len(o.rest)))
		default:
			return n, nil
		}
	}
}
