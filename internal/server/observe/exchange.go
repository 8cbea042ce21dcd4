package observe

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
	"uuid"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Exchange records a request and the progress of its response.
type Exchange struct {
	Request    *http.Request
	ID         string
	Client     string // address without the port
	Route      string // the kind of path, such as "manifest" or "blob"
	Repository string // "" if there is none
	User       string // "" without authentication
	Token      string // the ID of the token with which User has logged in, or ""
	Refused    string // why the credentials or permissions were not sufficient, or ""
	Began      time.Time
	// FormerUser is the owner of credentials that were refused although they are genuine, or "".
	FormerUser string
	// LacksScope is true if a valid token of the server in auth.token does not permit the request.
	LacksScope bool
	// PullRule is the name of the pull rule that has refused the request, or "".
	PullRule string
	// AwaitsVerdict is true if a pull rule has asked the client to retry, as before the first scan.
	AwaitsVerdict bool
	// CopySource is the repository from which the request copies an image, or "".
	CopySource string

	// The following fields are set when the request ends.
	Status  int    // the HTTP status that was sent to the client
	Digest  string // the digest of the manifest that was sent or stored, or ""
	Upload  string // the ID of the upload that was started, or ""
	Mirrors bool   // the query parameter "ns" has named an upstream of this registry
	In, Out int64
	Took    time.Duration
	Cut     bool  // the request's body ended prematurely
	Aborted bool  // the response was incomplete
	Broken  bool  // the handler has aborted the response, although the client was still reading
	Err     error // why the registry API has failed the request, or nil
	Source  Source

	refusing sync.Mutex
	body     countingBody
	response countingResponse
}

// SetRefused sets Refused. The concurrent mounts of a copy share one Exchange.
func (x *Exchange) SetRefused(reason string) {
	x.refusing.Lock()
	defer x.refusing.Unlock()
	x.Refused = reason
}

// SetIdentity records who has sent the request.
func (x *Exchange) SetIdentity(id access.Identity) {
	x.User = id.Name
	x.Token = access.TokenID(id.Credential)
}

// Attribute returns an audit record with the address, the ID, and the token of the request.
func (x *Exchange) Attribute(record access.Record) access.Record {
	record.Client = x.Client
	record.Request = x.ID
	record.Token = x.Token
	return record
}

// Source says where a pull-through cache has found the content of a response.
type Source int

// A pull has the greatest Source of its requests.
const (
	NoCache Source = iota
	Local
	Upstream
)

// Observer is notified of all requests. It must not block. When a request begins, it may add values
// to the request's context.
type Observer interface {
	Begun(x *Exchange)
	Ended(x *Exchange)
}

type exchangeKey struct{}

// ExchangeOf returns the exchange of a request, or nil if the request is not observed.
func ExchangeOf(r *http.Request) *Exchange { return FromContext(r.Context()) }

// FromContext returns the exchange of the request that a context belongs to, or nil.
func FromContext(ctx context.Context) *Exchange {
	x, _ := ctx.Value(exchangeKey{}).(*Exchange)
	return x
}

// requestIDHeader carries the request ID, which also appears in the log.
const requestIDHeader = "X-Request-Id"

// Handler returns a handler that serves each request with next, and notifies the observers when the
// request begins and when it ends.
func Handler(next http.Handler, prefix string, proxies TrustedProxies, observers []Observer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := &Exchange{Began: time.Now(), Client: proxies.client(r), ID: proxies.requestID(r)}
		if x.ID == "" {
			x.ID = uuid.NewV4().String()
		}
		x.Route, x.Repository = api.Classify(prefix, r.URL.Path)
		if x.Route == "" {
			x.Route = OwnRoute(r.URL.Path)
		}
		x.body = countingBody{ReadCloser: r.Body}
		x.response = countingResponse{ResponseWriter: w, began: x.Began}
		body, out := &x.body, &x.response
		r = r.WithContext(context.WithValue(kv.AsOf(r.Context(), x.Began), exchangeKey{}, x))
		if r.Body != nil && r.Body != http.NoBody {
			r.Body = body
		}
		x.Request = r
		out.Header().Set(requestIDHeader, x.ID)
		for _, o := range observers {
			o.Begun(x)
		}
		defer func() {
			p := recover()
			x.Aborted = p != nil || out.failed
			x.Broken = p != nil && !out.failed
			x.Err = out.err
			x.Source = out.source
			x.Status = out.status
			x.In = body.n
			x.Out = out.n
			x.Took = time.Since(x.Began)
			switch x.Route {
			case "manifest":
				x.Digest = out.Header().Get("Docker-Content-Digest")
				x.Mirrors = x.Request.URL.RawQuery != "" && out.Header().Get("OCI-Namespace") != ""
			case "uploads":
				x.Upload = out.Header().Get("Docker-Upload-UUID")
			}
			x.Cut = errors.Is(body.err, io.ErrUnexpectedEOF)
			if x.Status == 0 {
				x.Status = http.StatusOK // net/http sends this status by default.
				if p != nil {
					x.Status = http.StatusInternalServerError // The handler has panicked before it sent a status.
				}
			}
			for _, o := range observers {
				o.Ended(x)
			}
			if p != nil {
				panic(p)
			}
		}()
		next.ServeHTTP(out, x.Request) // Observers may have replaced the request's context.
	})
}

// countingBody counts the bytes read from a request.
type countingBody struct {
	io.ReadCloser
	n   int64
	err error // the result of the last Read
}

func (b *countingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.n += int64(n)
	b.err = err
	return n, err
}

// countingResponse counts the bytes of a response.
type countingResponse struct {
	http.ResponseWriter
	status int // 0 until it is sent
	n      int64
	failed bool
	err    error
	began  time.Time
	source Source
}

// RecordError implements api.Recorder.
func (w *countingResponse) RecordError(err error) { w.err = err }

// RecordCached implements api.Recorder.
func (w *countingResponse) RecordCached(at time.Time) {
	w.source = Local
	if at.IsZero() || at.After(w.began) {
		w.source = Upstream
	}
}

func (w *countingResponse) WriteHeader(status int) {
	if w.status == 0 && status >= 200 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *countingResponse) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	n, err := w.ResponseWriter.Write(p)
	w.n += int64(n)
	// net/http returns ErrBodyNotAllowed if the response must not have a body. That error does not
	// count as a failed response.
	w.failed = w.failed || err != nil && !errors.Is(err, http.ErrBodyNotAllowed)
	return n, err
}

// CanSend implements sendfile.Sender.
func (w *countingResponse) CanSend() bool { return sendfile.SenderOf(w.ResponseWriter) != nil }

// Send implements sendfile.Sender.
func (w *countingResponse) Send(p *sendfile.Piece) (int64, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	n, err := w.ResponseWriter.(sendfile.Sender).Send(p)
	w.n += n
	if err != nil && !errors.Is(err, sendfile.ErrDeclined) {
		w.failed = true
	}
	return n, err
}

// Unwrap returns the underlying ResponseWriter, so that http.ResponseController can reach it.
func (w *countingResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Flush implements http.Flusher.
func (w *countingResponse) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// IsRead reports whether the request is a GET or a HEAD.
func (x *Exchange) IsRead() bool {
	return x.Request.Method == http.MethodGet || x.Request.Method == http.MethodHead
}
