// Package delay simulates a long network link with a TCP proxy on loopback.
//
// The link has latency, but no bandwidth limit and no packet loss. It does not simulate TCP's slow
// start either. It therefore shows the cost of an application protocol's own round trips and flow
// control.
package delay

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// packetSize is the size of the largest read, in bytes.
	packetSize = 256 << 10
	// maxPackets limits the number of packets that are in transit in one direction of a connection.
	maxPackets = 4096
	// maxBuffers limits the number of buffers of packetSize bytes that are in transit in one
	// direction. Together they hold 32 MiB, which is Linux's default limit for the TCP receive
	// window.
	maxBuffers = 128
)

// Host is the loopback address that links listen on. It must differ from 127.0.0.1, from which
// clients connect. If both ends of a connection have the same IP address, the registry concludes
// that its Elliptics node is on the same machine. It then reads the node's files directly, which
// would bypass the link.
const Host = "127.0.0.2"

// Link forwards connections to a target, and delays each direction by half a round trip.
type Link struct {
	listener net.Listener
	target   string
	oneWay   time.Duration
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// Listen starts a link to target, which must be a loopback address with a port.
func Listen(target string, roundTrip time.Duration) (*Link, error) {
	if address, err := netip.ParseAddrPort(target); err != nil || !address.Addr().IsLoopback() {
		return nil, fmt.Errorf("cannot delay connections to %q: use a loopback address such as 127.0.0.1:5000", target)
	}
	listener, err := net.Listen("tcp4", Host+":0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &Link{listener: listener, target: target, oneWay: roundTrip / 2, cancel: cancel}
	l.running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			l.running.Go(func() { l.serve(ctx, client) })
		}
	})
	return l, nil
}

// Addr returns the address that clients connect to.
func (l *Link) Addr() string { return l.listener.Addr().String() }

// Close stops the link and closes its connections.
func (l *Link) Close() {
	l.cancel()
	_ = l.listener.Close()
	l.running.Wait()
}

func (l *Link) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	time.Sleep(2 * l.oneWay) // simulate the round trip of the TCP handshake
	server, err := new(net.Dialer).DialContext(ctx, "tcp", l.target)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _, _ = client.Close(), server.Close() })()
	var directions sync.WaitGroup
	directions.Go(func() { l.forward(server, client) })
	directions.Go(func() { l.forward(client, server) })
	directions.Wait()
}

// packet holds the data from one read of a connection.
type packet struct {
	due    time.Time
	data   []byte
	buffer *[packetSize]byte // the pooled buffer that backs the field data; nil if data is a small copy
}

var buffers = sync.Pool{New: func() any { return new([packetSize]byte) }}

// forward copies one direction of a connection until it ends.
func (l *Link) forward(to, from net.Conn) {
	packets := make(chan packet, maxPackets)
	inTransit := make(chan struct{}, maxBuffers)
	go func() {
		defer close(packets)
		buffer := buffers.Get().(*[packetSize]byte)
		for {
			n, err := from.Read(buffer[:])
			p := packet{due: time.Now().Add(l.oneWay)}
			if n < packetSize/4 { // copy the data, to avoid holding a mostly empty buffer
				p.data = append(p.data, buffer[:n]...)
			} else {
				inTransit <- struct{}{}
				p.data = buffer[:n]
				p.buffer = buffer
				buffer = buffers.Get().(*[packetSize]byte)
			}
			packets <- p
			if err != nil {
				return
			}
		}
	}()
	for p := range packets {
		time.Sleep(time.Until(p.due))
		if _, err := to.Write(p.data); err != nil {
			_ = from.Close() // makes the reading goroutine above exit
		}
		if p.buffer != nil {
			buffers.Put(p.buffer)
			<-inTransit
		}
	}
	if tcp, ok := to.(*net.TCPConn); ok {
		_ = tcp.CloseWrite()
	}
}
