// Package cork sends each write of an HTTP/1 response with as few system calls as possible.
//
// net/http sends the first 4 KiB of a response separately from the rest, and crypto/tls sends each
// record of 16 KiB separately. Every part costs a system call and wakes up the client. While a
// connection is corked, it collects such parts, as with the socket option TCP_CORK. It is corked
// only during one Write of a handler, so no data is delayed beyond that call.
//
// Without TLS, a response can also take its bytes straight from the page cache; see package
// sendfile.
package cork

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"

	"golang.org/x/sync/semaphore"
)

const (
	// minWrite is the size in bytes below which net/http's own buffer usually holds a write.
	minWrite = 3 << 10
	// maxPart is the size of the largest part that is worth copying. It exceeds a TLS record.
	maxPart = 17 << 10
	// bufferSize is how many bytes a connection collects.
	bufferSize = 4 * maxPart
	// maxCorked limits the buffers that slow clients can hold. Further writes are not corked.
	maxCorked = 64
)

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// Listener returns a listener whose connections can be corked. TLS must be layered on top of it.
func Listener(inner net.Listener) net.Listener {
	return listener{inner, semaphore.NewWeighted(maxCorked)}
}

type listener struct {
	net.Listener
	slots *semaphore.Weighted
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, slots: l.slots}, nil
}

type conn struct {
	net.Conn
	slots *semaphore.Weighted

	mu          sync.Mutex // crypto/tls also writes while it reads.
	pending     []byte     // nil unless the connection is corked
	isUncorking bool       // uncork is sending, and will also send late
	late        []byte
}

// cork reports whether it has corked the connection, in which case the caller must call uncork.
func (c *conn) cork() bool {
	if !c.slots.TryAcquire(1) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = buffers.Get().(*[bufferSize]byte)[:0]
	return true
}

// uncork sends without holding c.mu. crypto/tls does not know of this write, so its Close writes an
// alert, which must not wait for a stalled client.
func (c *conn) uncork() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isUncorking = true
	for data := c.pending; len(data) > 0 && err == nil; {
		c.mu.Unlock()
		err = c.send(data, nil)
		c.mu.Lock()
		data = c.late
		c.late = nil
	}
	c.isUncorking = false
	buffers.Put((*[bufferSize]byte)(c.pending[:bufferSize]))
	c.pending = nil
	c.slots.Release(1)
	return err
}

func (c *conn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isUncorking {
		if len(c.late)+len(p) > maxPart {
			return 0, io.ErrShortWrite
		}
		c.late = append(c.late, p...)
		return len(p), nil
	}
	room := cap(c.pending) - len(c.pending)
	if len(p) <= min(room, maxPart) {
		c.pending = append(c.pending, p...)
		return len(p), nil
	}
	if len(c.pending) == 0 {
		return c.write(p)
	}
	err := c.send(c.pending, p)
	c.pending = c.pending[:0]
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// write sends p without a cork.
func (c *conn) write(p []byte) (int, error) {
	sent := tryWrite(c.Conn, p, nil)
	if sent == len(p) {
		return sent, nil
	}
	n, err := c.Conn.Write(p[sent:])
	return sent + n, err
}

// send sends the collected bytes, followed by tail.
func (c *conn) send(collected, tail []byte) error {
	sent := tryWrite(c.Conn, collected, tail)
	if sent == len(collected)+len(tail) {
		return nil
	}
	sentOfCollected := min(sent, len(collected))
	vector := net.Buffers{collected[sentOfCollected:]}
	if len(tail) > 0 {
		vector = append(vector, tail[sent-sentOfCollected:])
	}
	_, err := vector.WriteTo(c.Conn)
	if err != nil {
		_ = c.Close() // Data that was reported as written is lost, so nothing may follow it.
	}
	return err
}

// CloseWrite lets net/http deliver a response before it closes a connection with unread data.
func (c *conn) CloseWrite() error {
	if inner, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return inner.CloseWrite()
	}
	return errors.ErrUnsupported
}

type connKey struct{}

// Attach returns a context in which Handler finds a connection. It is for http.Server.ConnContext.
func Attach(ctx context.Context, c net.Conn) context.Context {
	if encrypted, ok := c.(*tls.Conn); ok {
		c = encrypted.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// Handler returns a handler that corks the connection during the writes of next. It leaves HTTP/2
// and the connections of other listeners alone.
func Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(connKey{}).(*conn); ok && r.ProtoMajor == 1 {
			w = response{ResponseWriter: w, conn: c, isEncrypted: r.TLS != nil}
		}
		next.ServeHTTP(w, r)
	})
}

type response struct {
	http.ResponseWriter
	conn        *conn
	isEncrypted bool
}

func (w response) Write(p []byte) (int, error) {
	isCorked := len(p) >= minWrite && w.conn.cork()
	n, err := w.ResponseWriter.Write(p)
	if isCorked {
		err = cmp.Or(err, w.conn.uncork())
	}
	return n, err
}

// Unwrap is used by http.ResponseController.
func (w response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
