package remotetest

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// SlowBlob answers every request with one blob or a range of it, and limits the speed of each
// connection, as object stores do.
type SlowBlob struct {
	Content []byte
	Speed   int64 // in bytes per second
	BreakAt int64 // if positive, the first response that reaches this offset breaks off

	mu      sync.Mutex
	open    int
	traffic Traffic
}

// Traffic describes the responses of a SlowBlob.
type Traffic struct {
	Bytes     int
	Peak      int // the most concurrent responses
	HasBroken bool
}

// Traffic returns the traffic so far.
func (b *SlowBlob) Traffic() Traffic {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.traffic
}

func (b *SlowBlob) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.addOpen(1)
	defer b.addOpen(-1)
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, &slowReader{ReadSeeker: bytes.NewReader(b.Content), ctx: r.Context(), blob: b, due: time.Now()})
}

func (b *SlowBlob) addOpen(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.open += n
	b.traffic.Peak = max(b.traffic.Peak, b.open)
}

// send counts n bytes at an offset, or returns false if the connection must break.
func (b *SlowBlob) send(offset int64, n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.traffic.HasBroken && offset < b.BreakAt && b.BreakAt <= offset+int64(n) {
		b.traffic.HasBroken = true
		return false
	}
	b.traffic.Bytes += n
	return true
}

type slowReader struct {
	io.ReadSeeker
	ctx  context.Context //nolint:containedctx // Read has no context.
	blob *SlowBlob
	due  time.Time
}

func (r *slowReader) Read(p []byte) (int, error) {
	offset, _ := r.Seek(0, io.SeekCurrent) // This cannot fail in memory.
	n, err := r.ReadSeeker.Read(p[:min(int64(len(p)), r.blob.Speed/4)])
	r.due = r.due.Add(time.Duration(n) * time.Second / time.Duration(r.blob.Speed))
	if sleep.For(r.ctx, time.Until(r.due)) != nil || !r.blob.send(offset, n) {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}
