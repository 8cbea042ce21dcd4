package api

import (
	"cmp"
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
)

const defaultStallTimeout = time.Minute

// These constants limit how many bytes of a response are passed to one Write. The write deadline is
// extended between writes, so small writes keep a slow client from timing out.
//
// The normal limit is piece, so a client counts as stalled only if it reads less than about 64 KiB
// per StallTimeout. If the previous write was fast, the limit is largest instead, because larger
// writes are cheaper. A write is fast if it takes less than StallTimeout/fastShare.
const (
	piece     = 64 << 10
	largest   = 4 * piece
	fastShare = 1000
)

// response is an http.ResponseWriter that times out if the client stops reading.
type response struct {
	http.ResponseWriter
	control *http.ResponseController
	stall   time.Duration
	values  []string  // the unused part of an array for the values of headers
	set     time.Time // when the write deadline was last set
	fast    bool      // the last write completed almost immediately
	head    bool      // the request is a HEAD: no body is sent
	first   int       // the pending status, which is sent with the first Write; 0 means 200
	status  int       // the status that was sent; 0 if none was sent yet
	err     error     // the error of the first write that failed
}

func newResponse(w http.ResponseWriter, r *http.Request, stall time.Duration) *response {
	return &response{ResponseWriter: w, control: http.NewResponseController(w), stall: stall, head: r.Method == http.MethodHead}
}

// Stream calls write with a writer for the body of a response. As in the registry API, that writer
// fails once the client has stopped reading for stallTimeout, whose default is that of Options.
func Stream(w http.ResponseWriter, r *http.Request, stallTimeout time.Duration, write func(io.Writer) error) error {
	out := newResponse(w, r, cmp.Or(stallTimeout, defaultStallTimeout))
	if err := write(out); err != nil {
		return err
	}
	out.end()
	return out.err
}

// setHeader is like Header().Set for a key in its canonical form, but the values of a response
// share one allocation.
func (w *response) setHeader(key, value string) {
	const usualHeaders = 10
	if len(w.values) == 0 {
		w.values = make([]string, usualHeaders)
	}
	w.values[0] = value
	w.Header()[key] = w.values[:1:1]
	w.values = w.values[1:]
}

// touch extends the write deadline and returns the current time. It ignores errors, because some
// writers, such as those in tests, do not support deadlines.
func (w *response) touch() time.Time {
	now := time.Now()
	if now.Sub(w.set) > w.stall/4 {
		w.set = now
		_ = w.control.SetWriteDeadline(now.Add(w.stall))
	}
	return now
}

func (w *response) WriteHeader(status int) {
	if w.status == 0 {
		w.touch()
		w.status = status
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *response) Write(p []byte) (n int, err error) {
	w.WriteHeader(cmp.Or(w.first, http.StatusOK))
	for n < len(p) && w.err == nil {
		size := piece
		if w.fast {
			size = largest
		}
		began := w.touch()
		var m int
		m, w.err = w.ResponseWriter.Write(p[n:min(len(p), n+size)])
		n += m
		w.fast = time.Since(began) < w.stall/fastShare
	}
	return n, w.err
}

// CanSend implements sendfile.Sender.
func (w *response) CanSend() bool { return sendfile.SenderOf(w.ResponseWriter) != nil }

// Send implements sendfile.Sender. It waits for the client at most once, so a slow client's
// deadline is extended as often as in Write.
func (w *response) Send(p *sendfile.Piece) (int64, error) {
	w.WriteHeader(cmp.Or(w.first, http.StatusOK))
	if w.err != nil {
		return 0, w.err
	}
	w.touch()
	n, err := w.ResponseWriter.(sendfile.Sender).Send(p)
	if !errors.Is(err, sendfile.ErrDeclined) {
		w.err = err
	}
	return n, err
}

// content writes an entire response body, unless the request is a HEAD. A write error is saved in
// w.err.
func (w *response) content(p []byte) {
	if !w.head {
		_, _ = w.Write(p)
	}
}

// Unwrap is used by http.ResponseController.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// end flushes the response, so that w.err tells whether it was sent. net/http clears the write
// deadline before the connection's next request.
func (w *response) end() {
	if w.status != 0 && w.err == nil {
		_ = w.flush()
	}
}

// flush sends what is buffered.
func (w *response) flush() error {
	w.touch()
	if err := w.control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) && w.err == nil {
		w.err = err
	}
	return w.err
}

// errSize means that the length of a body does not match its Content-Range.
var errSize = errors.New("body and Content-Range have different lengths")

// body is a request body that times out if the client stops sending.
type body struct {
	r       io.Reader
	control *http.ResponseController
	stall   time.Duration
	until   time.Time // the read deadline is never extended past this time; zero means no such limit
	set     time.Time // when the read deadline was last set; zero if it was never set
	left    time.Time // when the last Read returned
	// paused is extra time that is added to the read deadline, because a client needs time to
	// resume sending after the registry has stopped reading for a while. It grows by the time
	// between two calls of Read, up to maxPaused, and shrinks by the time spent in Read.
	paused time.Duration
	size   int64 // the expected length in bytes; negative if any length is allowed
	n      int64 // bytes read so far
	err    error // the first error other than io.EOF
}

// maxPaused is the upper limit of body.paused, the extra time that a client gets after the registry
// has paused reading. It equals the longest time that package store lets a push wait for buffer
// memory.
const maxPaused = 30 * time.Second

// read returns the request's body, wrapped so that reading fails if the client stalls or if the
// body does not have exactly requiredSize bytes. A negative requiredSize allows any length.
func (c *call) read(requiredSize int64) *body {
	c.body = &body{r: c.r.Body, control: c.w.control, stall: c.h.opt.StallTimeout, size: requiredSize}
	if c.r.Body == nil {
		c.body.r = http.NoBody
	}
	return c.body
}

// cut reports whether the connection is broken, so that no response can reach the client. A client
// that has only stopped sending may still read a response.
func (b *body) cut() bool {
	return b != nil && (errors.Is(b.err, net.ErrClosed) || errors.Is(b.err, syscall.ECONNRESET))
}

func (b *body) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	now := time.Now()
	if !b.left.IsZero() {
		b.paused = min(b.paused+now.Sub(b.left), maxPaused)
	}
	if now.Sub(b.set) > b.stall/8 {
		b.set = now
		// While the registry does not read, for example because it waits for memory, its TCP
		// receive window is closed. The client then probes the window at exponentially growing
		// intervals, so it may need as long as the pause itself to notice that it can send again.
		// The deadline is therefore extended by the length of the pause.
		end := now.Add(b.stall + b.paused)
		if !b.until.IsZero() && b.until.Before(end) {
			end = b.until
		}
		_ = b.control.SetReadDeadline(end)
	}
	n, err := b.r.Read(p)
	b.left = time.Now()
	b.paused = max(b.paused-b.left.Sub(now), 0)
	if b.size >= 0 && b.n+int64(n) > b.size {
		n, err = int(b.size-b.n), errSize
	}
	b.n += int64(n)
	if errors.Is(err, io.EOF) {
		// Clear the read deadline. After the end of the body, net/http reads in the background to
		// detect a disconnect, and it would mistake an expired deadline for a disconnect.
		_ = b.control.SetReadDeadline(time.Time{})
		b.set = time.Time{}
		if b.size >= 0 && b.n < b.size {
			err = errSize
		}
	}
	if err != nil && !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, err
}

// end sets a final deadline for the unread rest of the body, which net/http reads after the handler
// has returned.
func (b *body) end() {
	if !b.set.IsZero() {
		_ = b.control.SetReadDeadline(time.Now().Add(b.stall))
	}
}
