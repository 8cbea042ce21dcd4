package node

import (
	"errors"
	"net"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Fault describes a fault to inject into a request, for tests of clients (see Config.Intercept).
// The zero Fault does nothing. Of two fields that exclude each other, such as Drop and Reset, the
// one declared first wins.
type Fault struct {
	Delay time.Duration // how long to wait before executing; later requests for the key wait too

	Drop   bool        // neither execute nor answer
	Reset  bool        // reset the connection instead of executing
	Status wire.Status // reply with this status instead of executing

	DropAnswer  bool          // execute, do not answer
	ResetAnswer bool          // execute, and reset the connection instead of answering
	Twice       bool          // send each packet of the answer twice
	Slow        time.Duration // send the answer byte by byte, with this pause after each
}

func (f *Fault) affectsAnswer() bool {
	return f.DropAnswer || f.ResetAnswer || f.Twice || f.Slow > 0
}

// injectFault applies the injected fault for r, if there is one. It returns true if the fault has
// finished the request, which must then not be executed.
func (r *request) injectFault(ask func(wire.Header) Fault) bool {
	r.fault = ask(r.hdr)
	switch f := &r.fault; {
	case f.Drop:
		r.end()
	case f.Reset:
		r.conn.reset()
		r.end()
	case f.Status != wire.OK:
		r.conn.node.pause(f.Delay)
		r.ack(f.Status)
	default:
		return false
	}
	r.recycle()
	return true
}

// sendFaulty sends p as the fault requires; it returns false when the connection is broken.
func (r *request) sendFaulty(p packet) bool {
	if r.fault.DropAnswer || r.fault.ResetAnswer {
		p.free()
		if r.fault.ResetAnswer {
			r.conn.reset()
		}
		if p.last {
			r.conn.out.finish()
		}
		return !r.fault.ResetAnswer
	}
	b, err := p.encode()
	p.free()
	if err != nil {
		r.conn.out.abort(err)
	}
	slow := &slowBytes{b: b, pause: r.fault.Slow, node: r.conn.node}
	if r.fault.Twice {
		r.conn.out.put(packet{stream: slow})
	}
	r.conn.out.put(packet{stream: slow, last: p.last})
	return err == nil
}

// encode returns the whole packet as bytes.
func (p *packet) encode() ([]byte, error) {
	b := append([]byte(nil), noHeader[:]...)
	if p.body != nil {
		b = p.body.Append(b)
	}
	if p.data != nil {
		b = append(b, p.data.b...)
	}
	var err error
	if p.stream != nil {
		err = p.stream.writeTo(func(bufs ...[]byte) error {
			for _, buf := range bufs {
				b = append(b, buf...)
			}
			return nil
		})
	}
	p.hdr.Size = uint64(len(b) - wire.HeaderSize)
	p.hdr.Append(b[:0])
	return b, err
}

// slowBytes sends its bytes one at a time with a pause, or all at once if the pause is zero.
type slowBytes struct {
	b     []byte
	pause time.Duration
	node  *Node
}

func (s *slowBytes) writeTo(write func(...[]byte) error) error {
	if s.pause <= 0 {
		return write(s.b)
	}
	for i := range s.b {
		if err := write(s.b[i : i+1]); err != nil {
			return err
		}
		s.node.pause(s.pause)
	}
	return nil
}

func (s *slowBytes) free() {}

var errReset = errors.New("connection reset by an injected fault")

// reset closes the connection abruptly, without an orderly shutdown.
func (c *conn) reset() {
	if tcp, ok := c.nc.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	c.out.abort(errReset)
}
