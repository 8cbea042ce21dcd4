package otlp

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
)

const (
	maxResponse = 4 << 20     // the maximum size of a response in bytes, as the OTLP specification recommends
	maxElapsed  = time.Minute // the total time for all attempts to send a batch
	maxPause    = 30 * time.Second
)

// client implements otlptrace.Client with net/http.
type client struct {
	settings
	header   http.Header
	http     *http.Client
	retryCtx context.Context
	pause    time.Duration // the delay before the first retry
}

func newClient(retryCtx context.Context, s settings) *client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = s.tls
	header := http.Header{"User-Agent": {"elliptics-registry otlptrace/" + otlptrace.Version()}}
	for name, value := range s.headers {
		if s.grpc && strings.HasSuffix(strings.ToLower(name), "-bin") {
			value = base64.RawStdEncoding.EncodeToString([]byte(value))
		}
		header.Set(name, value)
	}
	if s.grpc {
		setGRPC(transport, header, s)
	} else {
		header.Set("Content-Type", "application/x-protobuf")
		if s.gzip {
			header.Set("Content-Encoding", "gzip")
		}
	}
	return &client{settings: s, header: header, http: &http.Client{Transport: transport}, retryCtx: retryCtx, pause: 5 * time.Second}
}

// Start does nothing: connections are opened when there are spans.
func (c *client) Start(context.Context) error { return nil }

// Stop closes the connections.
func (c *client) Stop(context.Context) error {
	c.http.CloseIdleConnections()
	return nil
}

// MarshalLog returns what OpenTelemetry's internal log shows for the client. That is only the
// redacted URL, because the configured headers often contain secrets.
func (c *client) MarshalLog() any { return c.url.Redacted() }

// UploadTraces sends spans. It retries with exponential backoff if the collector is unreachable or
// requests a retry.
func (c *client) UploadTraces(ctx context.Context, spans []*tracepb.ResourceSpans) error {
	// Use TracesData, which has the same wire format as ExportTraceServiceRequest.
	// ExportTraceServiceRequest is avoided because its package imports gRPC.
	body, err := proto.Marshal(&tracepb.TracesData{ResourceSpans: spans})
	if err != nil {
		return err
	}
	if c.gzip {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		_, err := w.Write(body)
		if err := errors.Join(err, w.Close()); err != nil {
			return err
		}
		body = b.Bytes()
	}
	export := c.exportHTTP
	if c.grpc {
		body, export = frame(body, c.gzip), c.exportGRPC
	}
	retrying, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.retryCtx, cancel)()
	pauses := &backoff.ExponentialBackOff{
		InitialInterval: c.pause, MaxInterval: maxPause, Multiplier: backoff.DefaultMultiplier, RandomizationFactor: backoff.DefaultRandomizationFactor,
	}
	var last error // The error of the last attempt, which is more informative than backoff.Retry's.
	_, _ = backoff.Retry(retrying, func() (struct{}, error) {
		last = export(ctx, body)
		return struct{}{}, last
	}, backoff.WithBackOff(pauses), backoff.WithMaxElapsedTime(maxElapsed))
	return last
}

func (c *client) exportHTTP(ctx context.Context, body []byte) error {
	resp, b, err := c.post(ctx, body)
	if err != nil {
		return err
	}
	if resp.Header.Get("Content-Type") != "application/x-protobuf" {
		return nil
	}
	return checkResponse(b)
}

// post makes one attempt. It wraps errors in backoff.Permanent if a retry cannot help.
func (c *client) post(ctx context.Context, body []byte) (*http.Response, []byte, error) {
	if c.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url.String(), bytes.NewReader(body))
	if err != nil {
		return nil, nil, backoff.Permanent(err)
	}
	r.Header = c.header.Clone()
	resp, err := c.http.Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	switch {
	case err != nil:
		return nil, nil, err
	case len(b) > maxResponse:
		return nil, nil, backoff.Permanent(fmt.Errorf("%s: the response is longer than %d bytes", c.url.Host, maxResponse))
	case resp.StatusCode/100 == 2:
		return resp, b, nil
	}
	err = fmt.Errorf("%s: %s: %q", c.url.Host, resp.Status, b[:min(len(b), 500)])
	switch resp.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		pause, _ := httperr.RetryAfter(resp.Header.Get("Retry-After"), time.Hour)
		return nil, nil, c.retryAfter(err, pause)
	}
	return nil, nil, backoff.Permanent(err)
}

// retryAfter attaches the collector's requested retry delay d to err, if d is positive.
func (c *client) retryAfter(err error, d time.Duration) error {
	if d <= 0 {
		return err
	}
	return fmt.Errorf("%w (%w)", err, &backoff.RetryAfterError{Duration: max(d, c.pause)})
}
