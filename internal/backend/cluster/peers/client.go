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
	connectTimeout = 5 * time.Second  // for TLS, and twice that for a name and TCP, as the first name server may be away
	clientIdle     = 30 * time.Second // less than silence and idleTimeout, so that no request meets the end of a connection
	maxPerMember   = 32               // connections; more calls wait
	writeBuffer    = 64 << 10         // bytes: messages that are sent together, with their framing
	maxReason      = 500              // bytes
)

var errEnded = errors.New("has ended the connection")

// Client makes requests to other members.
type Client struct {
	// Dial opens the connections below TLS; nil means TCP. It must be set before the first call, and before the
	// client is passed to NewNetwork.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	keys *Secrets
	self func() Greeting

	mu   sync.Mutex
	ring *ring // of http
	http *http.Transport
}

// NewClient returns a client. Self returns what this process says of itself.
func NewClient(keys *Secrets, self func() Greeting) *Client { return &Client{keys: keys, self: self} }

// ResponseError is the error of a peer that has answered.
type ResponseError struct {
	Address string
	Status  int // of HTTP
	Reason  string
}

func (r *ResponseError) Error() string { return r.Address + ": " + r.Reason }

// SizedBody is a body whose length is known in advance.
type SizedBody struct {
	io.Reader
	Size int64 // bytes
}

// Call makes a request to an address: POST with a body, GET with nil. The path may have a query. The body
// of the response must be closed. Errors name the address, and are a *ResponseError if the status is not 2xx.
// A peer may be silent for up to a minute; ctx bounds the whole call, with the body of the response.
func (c *Client) Call(ctx context.Context, address, path string, body io.Reader) (*http.Response, error) {
	return c.call(ctx, 0, address, path, body)
}

// call is Call for the member with an ID, unless that is 0.
func (c *Client) call(ctx context.Context, to uint64, address, path string, body io.Reader) (*http.Response, error) {
	method := http.MethodPost
	if body == nil {
		method = http.MethodGet
	}
	r, err := http.NewRequestWithContext(ctx, method, "https://"+address+path, body)
	if err != nil {
		return nil, fmt.Errorf("%q is no address of a member: %w", address, err)
	}
	if sized, ok := body.(SizedBody); ok {
		r.ContentLength = sized.Size
	}
	c.self().add(r.Header)
	if to != 0 {
		r.Header.Set(toHeader, strconv.FormatUint(to, 16))
	}
	if body != nil && body != http.NoBody {
		r.Header.Set("Expect", "100-continue") // so that a refusal comes first
	}
	resp, err := c.transport().RoundTrip(r)
	if errors.Is(err, io.EOF) {
		err = errEnded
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
	return nil, &ResponseError{Address: address, Status: resp.StatusCode, Reason: line(string(reason))}
}

// line makes a line of text that changes nothing in a terminal.
func line(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) || r == ' ' }), " ")
}

// transport returns the connections that the current secrets have made.
func (c *Client) transport() *http.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ring := c.keys.ring.Load(); ring != c.ring {
		c.closeIdle()
		c.ring, c.http = ring, &http.Transport{
			DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				return c.dialTLS(ctx, ring.config, network, address)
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

// Close closes connections that are not in use.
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
