package remotetest

import (
	"bytes"
	"net/http"
	"sync/atomic"
	"time"
)

// Blob answers every request with one blob, or with a range of it.
type Blob struct {
	Content  []byte
	Requests atomic.Int64
}

func (b *Blob) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.Requests.Add(1)
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(b.Content))
}
