// Package apiclient calls the JSON API of a running registry, which is served below /ui/.
package apiclient

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	requestTimeout = time.Minute
	maxResponse    = 32 << 20 // the maximum size of a response body, in bytes
)

// Client is a client of one registry. It is safe for concurrent use.
type Client struct {
	base        *url.URL
	credentials remote.Credentials
	http        *http.Client
	certificate atomic.Pointer[x509.Certificate] // the certificate of the last response
}

// New returns a Client for the registry whose URL is base. If the credentials have no password, the
// Client sends anonymous requests. New does no I/O.
func New(base *url.URL, credentials remote.Credentials, transport *http.Transport) *Client {
	return &Client{base: base, credentials: credentials, http: &http.Client{
		Timeout:   requestTimeout,
		Transport: transport,
		// The API never redirects, and following a redirect would turn a POST into a GET.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// withTimeout returns a Client that shares the connections of c.
func (c *Client) withTimeout(timeout time.Duration) *Client {
	patient := *c.http
	patient.Timeout = timeout
	return &Client{base: c.base, credentials: c.credentials, http: &patient}
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Error is an error response of the registry.
type Error struct {
	Status int `json:"-"`
	// Code is "" if the response is not from the JSON API.
	Code    apicode.Code `json:"code"`
	Message string       `json:"error"`
	Reasons []string     `json:"reasons"` // why the registry is not ready; only /readyz sets this field

	// Result is the finished part of the work of a command.
	Result json.RawMessage `json:"result"`

	sentLogin bool
}

func (e *Error) Error() string {
	switch e.Code {
	case apicode.Invalid, apicode.NotFound, apicode.Conflict:
		return e.Message // A local command has the same message.
	case apicode.NoDelay:
		return mirroradmin.ErrNoDelay.Error()
	}
	return fmt.Sprintf("the registry responded with status %d: %.500s", e.Status, e.Message)
}

const notTheAPI = "the response is not from the JSON API; check the URL, its scheme, and any proxy"

// Status returns the HTTP status of an *Error, and 0 for any other error.
func Status(err error) int {
	if response, ok := errors.AsType[*Error](err); ok {
		return response.Status
	}
	return 0
}

// Code returns the code of an *Error, and "" for any other error.
func Code(err error) apicode.Code {
	if response, ok := errors.AsType[*Error](err); ok {
		return response.Code
	}
	return ""
}

// SearchPage is one page of the results of a search.
type SearchPage struct {
	search.Results
	Pages   int      `json:"pages"`
	Notices []string `json:"notices"`
}

// Search returns a page of up to 500 hits. The first page is 1.
func (c *Client) Search(ctx context.Context, query string, page int) (*SearchPage, error) {
	result := new(SearchPage)
	return result, c.call(ctx, "search", url.Values{"q": {query}, "n": {"500"}, "page": {strconv.Itoa(page)}}, nil, result)
}

// Due returns the next images that need a vulnerability scan. If maxAge is not zero, every image
// whose last scan attempt is older than maxAge is included too. maxAge is rounded down to whole
// seconds, but not below one second. An image is also due if its scan.Report.VEX differs from vex.
func (c *Client) Due(ctx context.Context, maxAge time.Duration, vex string) (*search.DueImages, error) {
	request := ops.DueScansRequest{VEX: vex}
	if maxAge > 0 {
		request.MaxAge = uint32(min(max(maxAge/time.Second, 1), math.MaxUint32))
	}
	return Get(ctx, c, ops.DueScans, request)
}

// Urgent returns the images whose pulls are held. If there are none, the registry waits for one, at
// most for wait, which is rounded up to whole seconds.
func (c *Client) Urgent(ctx context.Context, wait time.Duration) ([]search.DueImage, error) {
	urgent, err := Get(ctx, c, ops.UrgentScans, ops.UrgentScansRequest{Wait: uint32(math.Ceil(min(wait, requestTimeout/2).Seconds()))})
	if err != nil {
		return nil, err
	}
	return urgent.Images, nil
}

// StoreScan stores the outcome of a scan. It fails with status 404 if the image has been deleted.
func (c *Client) StoreScan(ctx context.Context, repository string, d digest.Digest, upload scan.Upload) error {
	body, err := json.Marshal(upload)
	if err != nil {
		return err
	}
	if len(body) > scan.MaxBytes {
		return fmt.Errorf("%w: it is larger than %d MiB", scan.ErrInvalid, scan.MaxBytes>>20)
	}
	err = c.call(ctx, "scans/"+repository+"@"+string(d), nil, body, new(struct{}))
	hasSystem := upload.Report != nil && upload.Report.System != scan.System{}
	if hasSystem && Code(err) == apicode.UnknownParameter { // The registry is not upgraded yet.
		report := *upload.Report
		report.System = scan.System{}
		return c.StoreScan(ctx, repository, d, scan.Upload{Report: &report})
	}
	return err
}

// call sends a GET request, or a POST request if there is a body, and decodes the response into
// result. If the registry refuses the credentials, call reloads them and retries once, because the
// user's token may have been replaced since they were last read.
func (c *Client) call(ctx context.Context, path string, query url.Values, body []byte, result any) error {
	target := c.base.JoinPath("ui", path)
	target.RawQuery = query.Encode()
	err := c.send(ctx, target, body, false, result)
	if Status(err) == http.StatusUnauthorized {
		err = c.send(ctx, target, body, true, result)
	}
	return err
}

func (c *Client) send(ctx context.Context, target *url.URL, body []byte, refused bool, result any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "application/json")
	if body != nil {
		request.Method = http.MethodPost
		request.Header.Set("Content-Type", "application/json")
	}
	user, password, err := c.credentials(ctx, refused)
	if err != nil {
		return err
	}
	if password != "" {
		request.SetBasicAuth(user, password)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.TLS != nil && len(response.TLS.PeerCertificates) > 0 {
		c.certificate.Store(response.TLS.PeerCertificates[0])
	}
	decoder := json.NewDecoder(io.LimitReader(response.Body, maxResponse))
	if response.StatusCode < http.StatusOK || response.StatusCode > http.StatusAccepted {
		refusal := decodeError(response.StatusCode, decoder)
		refusal.sentLogin = password != ""
		return refusal
	}
	if err := decodeResult(decoder, result); err != nil {
		return fmt.Errorf("the response of %s is not valid JSON; check the URL: %w", target.Path, err)
	}
	return nil
}

// decodeResult refuses null, which would leave a pointer nil.
func decodeResult(decoder *json.Decoder, result any) error {
	var document json.RawMessage
	if err := decoder.Decode(&document); err != nil {
		return err
	}
	if string(document) == "null" {
		return errors.New("it is null")
	}
	return json.Unmarshal(document, result)
}

// decodeError reads the body of an error response. A registry that is still starting responds in
// the format of the OCI API, even on the routes of the JSON API.
func decodeError(status int, decoder *json.Decoder) *Error {
	var body struct {
		Error
		Errors []struct{ Message string }
	}
	err := decoder.Decode(&body)
	body.Status = status
	if status == http.StatusServiceUnavailable && len(body.Errors) > 0 {
		body.Message = body.Errors[0].Message
	}
	switch {
	case err != nil || body.Message == "":
		body.Code = ""
		body.Message = notTheAPI
	case body.Code == "":
		body.Code = apicode.ForStatus(status)
	}
	return &body.Error
}
