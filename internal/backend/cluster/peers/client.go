package peers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	// connectTimeout bounds the TLS handshake. The DNS lookup and the TCP connection setup together
	// get twice that time, because the first name server may be unreachable.
	connectTimeout = 5 * time.Second
	// clientIdle is how long a client keeps an idle connection. It is shorter than stallTimeout and
	// idleTimeout, so that the server never closes a connection that the client is about to reuse.
	clientIdle   = 30 * time.Second
	maxPerMember = 32       // maximum connections to one member; further calls wait
	writeBuffer  = 64 << 10 // bytes in a connection's write buffer; has room for a batch of Raft messages
	maxReason    = 500      // maximum bytes that are read from an error response
)

var errClosed = errors.New("the peer closed the connection")

// Client sends requests to other members.
type Client struct {
	// Dial opens the connections below TLS; nil means TCP. It must be set before the first call,
	// and before the client is passed to NewNetwork.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	secrets *Secrets
	self    func() Greeting

	mu    sync.Mutex
	creds *tlsCredentials // the credentials with which c.http was created
	http  *http.Transport
}

// NewClient returns a client. For each request, the client calls self to get the Greeting that
// identifies this process.
func NewClient(secrets *Secrets, self func() Greeting) *Client {
	return &Client{secrets: secrets, self: self}
}

// ResponseError is a response whose status is not 2xx.
type ResponseError struct {
	Address string
	Status  int // HTTP status code
	Reason  string
}

func (r *ResponseError) Error() string { return r.Address + ": " + r.Reason }

// SizedBody is a request body whose length is known in advance.
type SizedBody struct {
	io.Reader
	Size int64 // bytes
}

// Call sends a request to an address: a POST if there is a body, and otherwise a GET. The path may
// include a query. The caller must close the body of the response. Every error includes the
// address. If the status is not 2xx, the error is a *ResponseError. The call fails if the peer
// stalls for a minute; ctx bounds the whole call, including the response body.
func (c *Client) Call(ctx context.Context, address, path string, body io.Reader) (*http.Response, error) {
	return c.call(ctx, 0, address, path, body)
}

// call is like Call, but only the member with the given ID accepts the request. The ID 0 means any
// member.
func (c *Client) call(ctx context.Context, to uint64, address, path string, body io.Reader) (*http.Response, error) {
	method := http.MethodPost
	if body == nil {
		method = http.MethodGet
	}
	r, err := http.NewRequestWithContext(ctx, method, "https://"+address+path, body)
	if err != nil {
		return nil, fmt.Errorf("%q is not a valid member address: %w", address, err)
	}
	if sized, ok := body.(SizedBody); ok {
		r.ContentLength = sized.Size
	}
	c.self().add(r.Header)
	if to != 0 {
		r.Header.Set(toHeader, strconv.FormatUint(to, 16))
	}
	// With the Expect header, the server can refuse a request before the body is sent, so the
	// client reliably receives the reason. The header costs a round trip, so omit it for transfers
	// to a known member, such as chunks and snapshot parts. If that member refuses this process,
	// the reason still shows up as the error of the Raft message stream (Network.Err).
	if isTransfer := to != 0 && r.ContentLength > 0; body != nil && body != http.NoBody && !isTransfer {
		r.Header.Set("Expect", "100-continue")
	}
	resp, err := c.transport().RoundTrip(r)
	if errors.Is(err, io.EOF) {
		err = errClosed
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	reason, err := io.ReadAll(io.LimitReader(resp.Body, maxReason))
	if err != nil || len(reason) == 0 {
		reason = []byte(resp.Status)
	}
	return nil, &ResponseError{Address: address, Status: resp.StatusCode, Reason: sanitize(string(reason))}
}

// sanitize reduces text from a peer to one line without control characters.
func sanitize(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) || r == ' ' }), " ")
}

// transport returns the connection pool for the current credentials.
func (c *Client) transport() *http.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()
	if creds := c.secrets.creds.Load(); creds != c.creds {
		c.closeIdle()
		c.creds, c.http = creds, &http.Transport{
			DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				return c.dialTLS(ctx, creds.config, network, address)
			},
			WriteBufferSize:        writeBuffer,
			ExpectContinueTimeout:  time.Second,
			IdleConnTimeout:        clientIdle,
			MaxIdleConnsPerHost:    maxPerMember,
			MaxConnsPerHost:        maxPerMember,
			MaxResponseHeaderBytes: maxHeader,
			DisableCompression:     true,
		}
	}
	return c.http
}

// Close closes idle connections.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeIdle()
}

func (c *Client) closeIdle() {
	if c.http != nil {
		c.http.CloseIdleConnections()
	}
}
