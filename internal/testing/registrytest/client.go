// Package registrytest builds images for tests, and sends them to a registry over HTTP. It imports
// nothing from the registry, so it also works with other registries and with earlier versions.
//
// Methods whose names begin with Try return an error. The others fail the test, so only the test's
// own goroutine may call them.
package registrytest

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// requestTimeout is long enough for a large blob on an overloaded machine.
const requestTimeout = 10 * time.Minute

// A Doer sends HTTP requests, as an [http.Client] does.
type Doer interface {
	Do(*http.Request) (*http.Response, error)
}

// A Client sends requests to one registry. It is immutable, and safe for concurrent use.
type Client struct {
	t      testing.TB
	url    string
	doer   Doer
	header []string
}

// New returns an anonymous client of the registry at url, which uses [http.DefaultClient]. If t is
// nil, only the Try methods may be called.
func New(t testing.TB, url string) Client {
	return Client{t: t, url: url, doer: http.DefaultClient}
}

// Via returns a client that sends its requests through doer.
func (c Client) Via(doer Doer) Client {
	c.doer = doer
	return c
}

// With returns a client that adds headers, given as pairs of a name and a value, to each request.
func (c Client) With(header ...string) Client {
	c.header = slices.Concat(c.header, header)
	return c
}

// As returns a client that logs in with basic authentication. With an empty password, it returns c.
func (c Client) As(user, password string) Client {
	if password == "" {
		return c
	}
	return c.With("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
}

// A Response is an HTTP response whose body has been read into Content.
type Response struct {
	*http.Response
	Content []byte
}

// Text returns the body as a string.
func (r Response) Text() string { return string(r.Content) }

// Try sends a request to a path or to a URL. The headers are pairs of a name and a value, and may
// include Host. Empty values are ignored, and a later value replaces an earlier one. If the body of
// the response breaks off, Try returns the received part together with the error.
func (c Client) Try(method, target string, body io.Reader, header ...string) (Response, error) {
	if strings.HasPrefix(target, "/") {
		target = c.url + target
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, target, body)
	if err != nil {
		return Response{}, err
	}
	setHeader(request, slices.Concat(c.header, header))

	response, err := c.doer.Do(request)
	if err != nil {
		return Response{}, err
	}
	defer response.Body.Close()
	var content bytes.Buffer
	if method != http.MethodHead {
		content.Grow(int(response.ContentLength) + bytes.MinRead)
	}
	_, err = content.ReadFrom(response.Body)
	return Response{response, content.Bytes()}, err
}

// TryExpect is like Try, but also returns an error if the response has another status.
func (c Client) TryExpect(status int, method, target string, body io.Reader, header ...string) (Response, error) {
	r, err := c.Try(method, target, body, header...)
	if err == nil && r.StatusCode != status {
		err = fmt.Errorf("%s %s: %s instead of %d: %.4000s", method, target, r.Status, status, r.Content)
	}
	return r, err
}

// Status returns the status of a request without a body, or 0 if no complete response arrives. It
// never fails the test.
func (c Client) Status(method, target string, header ...string) int {
	r, err := c.Try(method, target, nil, header...)
	if err != nil {
		return 0
	}
	return r.StatusCode
}

// Do sends a request as Try does, and requires a complete response.
func (c Client) Do(method, target string, body []byte, header ...string) Response {
	c.t.Helper()
	r, err := c.Try(method, target, bytes.NewReader(body), header...)
	require.NoError(c.t, err)
	return r
}

// Expect sends a request as Try does, and requires a complete response with the given status.
func (c Client) Expect(status int, method, target string, body []byte, header ...string) Response {
	c.t.Helper()
	r, err := c.TryExpect(status, method, target, bytes.NewReader(body), header...)
	require.NoError(c.t, err)
	return r
}

// GetJSON requests a JSON document, and decodes it into result.
func (c Client) GetJSON(target string, result any) {
	c.t.Helper()
	r := c.Expect(http.StatusOK, http.MethodGet, target, nil, "Accept", "application/json")
	require.NoError(c.t, json.Unmarshal(r.Content, result))
}

// PostJSON sends a JSON document, and requires a response with the given status.
func (c Client) PostJSON(status int, target, document string) Response {
	c.t.Helper()
	return c.Expect(status, http.MethodPost, target, []byte(document), "Content-Type", "application/json")
}

// Decode requires that content is the JSON encoding of a T, and returns that value.
func Decode[T any, Text string | []byte](t testing.TB, content Text) (v T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(content), &v), "%s", content)
	return v
}

// Record passes a request directly to a handler. The headers are given as for [Client.Try].
func Record(h http.Handler, method, target string, body io.Reader, header ...string) *httptest.ResponseRecorder {
	request := httptest.NewRequest(method, target, body)
	setHeader(request, header)
	response := httptest.NewRecorder()
	h.ServeHTTP(response, request)
	return response
}

func setHeader(request *http.Request, header []string) {
	for pair := range slices.Chunk(header, 2) {
		if pair[1] != "" {
			request.Header.Set(pair[0], pair[1])
		}
	}
	if host := request.Header.Get("Host"); host != "" {
		request.Host = host
	}
}
