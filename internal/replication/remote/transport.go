package remote

import (
	"net/http"
	"path"
	"sync"
)

// splitTransport downloads blobs with HTTP/1.1, and sends all other requests with HTTP/2 where the
// server supports it.
//
// HTTP/2 suits small requests, which share a connection. But it limits a download to one
// flow-control window per round trip, 4 MiB by default. A larger window is not an option, because
// this process would buffer that much for each client that reads slowly.
type splitTransport struct {
	*http.Transport
	// These functions return the HTTP/1.1 transports for blobs, which are created on first use.
	// untimed leaves it to the caller to limit the wait for a response's headers.
	blobs, untimed func() *http.Transport
}

func newSplitTransport(base *http.Transport) *splitTransport {
	return &splitTransport{
		Transport: base,
		blobs:     sync.OnceValue(func() *http.Transport { return cloneForHTTP1(base) }),
		untimed: sync.OnceValue(func() *http.Transport {
			t := cloneForHTTP1(base)
			t.ResponseHeaderTimeout = 0
			return t
		}),
	}
}

func cloneForHTTP1(base *http.Transport) *http.Transport {
	t := base.Clone()
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP1(true)
	if t.TLSClientConfig != nil {
		// Stop offering HTTP/2, which the base transport has enabled.
		t.TLSClientConfig.NextProtos = nil
	}
	return t
}

func (t *splitTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if isBlobDownload(r) {
		return t.blobs().RoundTrip(r)
	}
	return t.Transport.RoundTrip(r)
}

func (t *splitTransport) CloseIdleConnections() {
	t.Transport.CloseIdleConnections()
	t.blobs().CloseIdleConnections()
	t.untimed().CloseIdleConnections()
}

// isBlobDownload reports whether r is a GET of a blob, or follows a redirect from such a GET.
func isBlobDownload(r *http.Request) bool {
	for r.Response != nil {
		r = r.Response.Request
	}
	return r.Method == http.MethodGet && isBlobPath(r.URL.Path)
}

func isBlobPath(p string) bool { return path.Base(path.Dir(p)) == "blobs" }
