// Package load is the client side of a comparison of registries. It sends the same requests as
// docker, containerd and other clients, and verifies every response completely. It needs only the
// address of a registry. A measured operation that fails is counted as a failure, and is not
// repeated.
//
// Each benchmark is called a row (see Row), because its results form one row of the printed table.
package load

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// These are the media types of pushed content.
const (
	mediaManifest = "application/vnd.oci.image.manifest.v1+json"
	mediaConfig   = "application/vnd.oci.image.config.v1+json"
	mediaLayer    = "application/vnd.oci.image.layer.v1.tar"
	mediaBytes    = "application/octet-stream"
)

// Client is an OCI distribution client for one registry. It is safe for concurrent use.
type Client struct {
	base       string
	http       *http.Client
	meter      meter
	bufferSize int64  // of the buffer with which PullBlob verifies a blob
	password   string // sent with each request, unless it is empty

	onHandshake func(took time.Duration) // called after each TLS handshake; may be nil
	onFirstByte func(*Blob)
}

// NewClient returns a client for the registry at base, such as http://127.0.0.1:5000.
func NewClient(base string) *Client { return NewTLSClient(base, nil, HTTP1) }

// Protocol is a version of HTTP.
type Protocol string

// These are the protocols that a client can use.
const (
	HTTP1 Protocol = "HTTP/1.1"
	HTTP2 Protocol = "HTTP/2"
)

// NewTLSClient is like NewClient, with a TLS configuration for an https URL. The client offers only
// the given protocol.
func NewTLSClient(base string, conf *tls.Config, protocol Protocol) *Client {
	c := &Client{base: strings.TrimSuffix(base, "/"), bufferSize: largeBuffer}
	protocols := new(http.Protocols)
	protocols.SetHTTP1(protocol == HTTP1)
	protocols.SetHTTP2(protocol == HTTP2)
	c.http = &http.Client{Transport: &http.Transport{
		DialContext:         c.meter.dial,
		TLSClientConfig:     conf,
		Protocols:           protocols,
		MaxIdleConnsPerHost: 64,
		DisableCompression:  true,
		ReadBufferSize:      64 << 10,
		WriteBufferSize:     256 << 10,
	}}
	return c
}

// These are the credentials with which a client logs in.
const (
	User     = "benchmark"
	Password = "benchmark-password"
)

// LogIn makes the client send its credentials. It must not be called during a request.
func (c *Client) LogIn() { c.password = Password }

// UseToken is like LogIn, but sends the secret of a token instead of Password.
func (c *Client) UseToken(secret string) { c.password = secret }

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// StatusError is a response with an unexpected status.
type StatusError struct {
	Method, Path string
	Status       int
	Body         string // the start of the body
}

func (e *StatusError) Error() string {
	text := fmt.Sprintf("%s %s: HTTP %d", e.Method, e.Path, e.Status)
	if e.Body != "" {
		text += ": " + e.Body
	}
	return text
}

// request describes one HTTP request. The field wants lists the expected statuses.
type request struct {
	method string
	path   string // a path on the registry, or a full URL such as the value of a Location header
	header map[string]string
	body   io.Reader
	length int64 // the length of the body; -1 for chunked encoding
	wants  []int
}

// do sends a request and returns the response if it has an expected status. The caller must close
// the body.
func (c *Client) do(ctx context.Context, r request) (*http.Response, error) {
	address := r.path
	if strings.HasPrefix(address, "/") {
		address = c.base + address
	}
	if r.body != nil && r.length != 0 {
		// Wrap the reader to hide its concrete type, so that net/http uses r.length instead of
		// deriving a length from the reader.
		r.body = struct {
			io.Reader
			io.WriterTo
		}{r.body, writerTo{r.body}}
	} else {
		r.body = nil
	}
	req, err := http.NewRequestWithContext(c.traceHandshakes(ctx), r.method, address, r.body)
	if err != nil {
		return nil, err
	}
	if r.body != nil {
		req.ContentLength = r.length
	}
	for name, value := range r.header {
		req.Header.Set(name, value)
	}
	if c.password != "" {
		req.SetBasicAuth(User, c.password)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	for _, want := range r.wants {
		if resp.StatusCode == want {
			return resp, nil
		}
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
	drain(resp)
	return nil, &StatusError{r.method, req.URL.Path, resp.StatusCode, strings.TrimSpace(string(body))}
}

// writerTo implements io.WriterTo for any reader. It uses the reader's own WriteTo method if there
// is one, and otherwise copies the data.
type writerTo struct{ r io.Reader }

func (w writerTo) WriteTo(to io.Writer) (int64, error) { return io.Copy(to, w.r) }

// drain discards the rest of a body, if it is short, so that the connection can be reused.
func drain(resp *http.Response) {
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))
	_ = resp.Body.Close()
}

// call sends a request and ignores the response body.
func (c *Client) call(ctx context.Context, r request) (*http.Response, error) {
	resp, err := c.do(ctx, r)
	if err == nil {
		drain(resp)
	}
	return resp, err
}

func blobPath(repo, digest string) string { return "/v2/" + repo + "/blobs/" + digest }

// HasBlob reports whether a blob exists, as clients check before a push.
func (c *Client) HasBlob(ctx context.Context, repo string, b *Blob) (bool, error) {
	resp, err := c.call(ctx, request{method: http.MethodHead, path: blobPath(repo, b.Digest),
		wants: []int{http.StatusOK, http.StatusNotFound}})
	if err != nil {
		return false, err
	}
	if resp.StatusCode == http.StatusNotFound {
		return false, nil
	}
	if resp.ContentLength != b.Size {
		return false, fmt.Errorf("HEAD of %s reports %d bytes, expected %d", b.Digest, resp.ContentLength, b.Size)
	}
	return true, nil
}

// begin starts an upload and returns its location.
func (c *Client) begin(ctx context.Context, repo string) (string, error) {
	resp, err := c.call(ctx, request{method: http.MethodPost, path: "/v2/" + repo + "/blobs/uploads/", wants: []int{http.StatusAccepted}})
	return location(resp, err)
}

func location(resp *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	l, err := resp.Location()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", resp.Request.Method, resp.Request.URL.Path, err)
	}
	return l.String(), nil
}

// patch uploads a part of a blob with a PATCH request, and returns the next upload location. If
// streamed is true, it uses chunked encoding, as docker does. Otherwise it sets Content-Length and
// Content-Range.
func (c *Client) patch(ctx context.Context, at string, b *Blob, offset, length int64, streamed bool) (string, error) {
	r := request{method: http.MethodPatch, path: at, body: b.Reader(offset, length), length: length,
		header: map[string]string{"Content-Type": mediaBytes}, wants: []int{http.StatusAccepted}}
	if streamed {
		r.length = -1
	} else {
		r.header["Content-Range"] = fmt.Sprintf("%d-%d", offset, offset+length-1)
	}
	return location(c.call(ctx, r))
}

// finish completes an upload whose content has been sent.
func (c *Client) finish(ctx context.Context, at string, b *Blob) error {
	return c.finishFrom(ctx, at, b, b.Size)
}

// finishFrom completes an upload with the content from an offset on.
func (c *Client) finishFrom(ctx context.Context, at string, b *Blob, offset int64) error {
	l, err := url.Parse(at)
	if err != nil {
		return err
	}
	q := l.Query()
	q.Set("digest", b.Digest)
	l.RawQuery = q.Encode()
	rest := b.Size - offset
	resp, err := c.call(ctx, request{method: http.MethodPut, path: l.String(), body: b.Reader(offset, rest), length: rest, wants: []int{http.StatusCreated}})
	return checkDigest(resp, err, b.Digest)
}

func checkDigest(resp *http.Response, err error, want string) error {
	if err != nil {
		return err
	}
	if got := resp.Header.Get("Docker-Content-Digest"); got != "" && got != want {
		return fmt.Errorf("%s %s: got the digest %s, expected %s", resp.Request.Method, resp.Request.URL.Path, got, want)
	}
	return nil
}

// PushBlob pushes a blob in parts of partSize bytes. If partSize is 0, the blob is sent in one
// streamed PATCH, as docker does.
func (c *Client) PushBlob(ctx context.Context, repo string, b *Blob, partSize int64) error {
	if _, err := c.HasBlob(ctx, repo, b); err != nil {
		return err
	}
	at, err := c.begin(ctx, repo)
	streamed := partSize <= 0
	if streamed {
		partSize = b.Size
	}
	for offset := int64(0); err == nil && offset < b.Size; offset += partSize {
		at, err = c.patch(ctx, at, b, offset, min(partSize, b.Size-offset), streamed)
	}
	if err != nil {
		return err
	}
	return c.finish(ctx, at, b)
}

// PutBlob pushes a small blob in one request, or in two if the registry requires that.
func (c *Client) PutBlob(ctx context.Context, repo string, b *Blob) error {
	resp, err := c.call(ctx, request{method: http.MethodPost, path: "/v2/" + repo + "/blobs/uploads/?digest=" + b.Digest,
		body: b.Reader(0, b.Size), length: b.Size, header: map[string]string{"Content-Type": mediaBytes},
		wants: []int{http.StatusCreated, http.StatusAccepted}})
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusCreated {
		return checkDigest(resp, nil, b.Digest)
	}
	at, err := location(resp, nil)
	if err != nil {
		return err
	}
	if at, err = c.patch(ctx, at, b, 0, b.Size, true); err != nil {
		return err
	}
	return c.finish(ctx, at, b)
}

// Mount mounts a blob of one repository into another.
func (c *Client) Mount(ctx context.Context, repo, from string, b *Blob) error {
	q := url.Values{"mount": {b.Digest}, "from": {from}}
	resp, err := c.call(ctx, request{method: http.MethodPost, path: "/v2/" + repo + "/blobs/uploads/?" + q.Encode(),
		wants: []int{http.StatusCreated}})
	return checkDigest(resp, err, b.Digest)
}

// PullBlob pulls and verifies a blob.
func (c *Client) PullBlob(ctx context.Context, repo string, b *Blob) error {
	resp, err := c.do(ctx, request{method: http.MethodGet, path: blobPath(repo, b.Digest), wants: []int{http.StatusOK}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var body io.Reader = resp.Body
	if c.onFirstByte != nil {
		buffered := bufio.NewReader(body)
		if _, err := buffered.Peek(1); err != nil {
			return wrap(resp, err)
		}
		c.onFirstByte(b)
		body = buffered
	}
	return wrap(resp, b.check(body, 0, b.Size, true, c.bufferSize))
}

// OnFirstByte makes PullBlob report when a blob's first byte has arrived. It must not be called
// during a request. The calls of report can be concurrent.
func (c *Client) OnFirstByte(report func(*Blob)) { c.onFirstByte = report }

// PullRange pulls and verifies the given number of bytes, starting at an offset.
func (c *Client) PullRange(ctx context.Context, repo string, b *Blob, offset, length int64) error {
	resp, err := c.ranged(ctx, repo, b, fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return wrap(resp, b.Check(resp.Body, offset, length, true))
}

// PullOpen requests a blob from an offset to its end. It reads and verifies only the given number
// of bytes, and then closes the connection.
func (c *Client) PullOpen(ctx context.Context, repo string, b *Blob, offset, length int64) error {
	resp, err := c.ranged(ctx, repo, b, fmt.Sprintf("bytes=%d-", offset))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return wrap(resp, b.Check(resp.Body, offset, length, false))
}

func (c *Client) ranged(ctx context.Context, repo string, b *Blob, which string) (*http.Response, error) {
	return c.do(ctx, request{method: http.MethodGet, path: blobPath(repo, b.Digest), header: map[string]string{"Range": which},
		wants: []int{http.StatusPartialContent}})
}

func wrap(resp *http.Response, err error) error {
	if err != nil {
		return fmt.Errorf("%s %s: %w", resp.Request.Method, resp.Request.URL.Path, err)
	}
	return nil
}

// Resume pushes a blob, interrupts the first PATCH after sending cut bytes, and resumes at the
// offset that the registry reports.
func (c *Client) Resume(ctx context.Context, repo string, b *Blob, cut int64) error {
	at, err := c.begin(ctx, repo)
	if err != nil {
		return err
	}
	_, err = c.call(ctx, request{method: http.MethodPatch, path: at, length: b.Size, wants: []int{http.StatusAccepted},
		header: map[string]string{"Content-Type": mediaBytes}, body: io.MultiReader(b.Reader(0, cut), hangUp{})})
	if !errors.Is(err, errHungUp) {
		return fmt.Errorf("an upload that was interrupted on purpose ended with an unexpected error: %w", err)
	}
	// Retry for a while, because the registry may not have noticed the disconnect yet.
	const timeout, pause = 10 * time.Second, 2 * time.Millisecond
	for end := time.Now().Add(timeout); ; {
		done, err := c.resume(ctx, at, b)
		if err == nil && !done {
			err = errors.New("the registry kept none of the bytes sent before the interruption")
		}
		if err == nil || time.Now().After(end) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pause):
		}
	}
}

// resume asks the registry for the offset of an interrupted upload, and sends the rest of the blob.
// If the registry reports no stored bytes yet, resume sends nothing and returns false.
func (c *Client) resume(ctx context.Context, at string, b *Blob) (bool, error) {
	resp, err := c.call(ctx, request{method: http.MethodGet, path: at, wants: []int{http.StatusNoContent}})
	if err != nil {
		return false, err
	}
	if l, err := location(resp, nil); err == nil {
		at = l
	}
	_, last, _ := strings.Cut(resp.Header.Get("Range"), "-")
	offset, err := strconv.ParseInt(last, 10, 64)
	if err != nil {
		return false, fmt.Errorf("GET %s: invalid Range header %q", resp.Request.URL.Path, resp.Header.Get("Range"))
	}
	if offset == 0 {
		return false, nil // the range 0-0 means that no data is stored
	}
	if at, err = c.patch(ctx, at, b, offset+1, b.Size-offset-1, false); err != nil {
		return false, err
	}
	return true, c.finish(ctx, at, b)
}

var errHungUp = errors.New("the client hangs up")

// hangUp is a reader that ends a request body with an error, which closes the connection.
type hangUp struct{}

func (hangUp) Read([]byte) (int, error) { return 0, errHungUp }

// getJSON decodes a JSON response of up to 256 MiB into v.
func getJSON(resp *http.Response, v any) error {
	const limit = 256 << 20
	defer resp.Body.Close()
	return wrap(resp, json.NewDecoder(io.LimitReader(resp.Body, limit)).Decode(v))
}
