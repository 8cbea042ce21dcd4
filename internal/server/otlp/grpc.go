package otlp

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// setGRPC configures the transport and headers for unary gRPC calls. Such a call is an HTTP/2 POST
// with one message, and its status is in the trailers.
func setGRPC(t *http.Transport, header http.Header, s settings) {
	t.DisableCompression = true // gRPC compresses messages, not HTTP bodies.
	t.Protocols = new(http.Protocols)
	if s.url.Scheme == "http" {
		t.Protocols.SetUnencryptedHTTP2(true)
		// Bypass any proxy, because an unencrypted request through a proxy would have to use
		// HTTP/1.
		t.Proxy = nil
	} else {
		t.Protocols.SetHTTP2(true)
	}
	header.Set("Content-Type", "application/grpc")
	header.Set("Te", "trailers")
	header.Set("Grpc-Accept-Encoding", "gzip")
	if s.gzip {
		header.Set("Grpc-Encoding", "gzip")
	}
}

// frame prepends gRPC's five-byte prefix to a message. The prefix consists of the compression flag
// and the message's length.
func frame(message []byte, compressed bool) []byte {
	b := make([]byte, 5, 5+len(message))
	if compressed {
		b[0] = 1
	}
	binary.BigEndian.PutUint32(b[1:], uint32(len(message)))
	return append(b, message...)
}

// unframe returns the message in the body of a response.
func unframe(b []byte) ([]byte, error) {
	if len(b) < 5 || uint64(binary.BigEndian.Uint32(b[1:])) != uint64(len(b)-5) {
		return nil, errors.New("expected one gRPC message")
	}
	if b[0] == 0 {
		return b[5:], nil
	}
	r, err := gzip.NewReader(bytes.NewReader(b[5:]))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, maxResponse))
}

// retryable holds the gRPC status codes that the OTLP specification defines as retryable.
var retryable = map[string]bool{
	"1":  true, // CANCELLED
	"4":  true, // DEADLINE_EXCEEDED
	"10": true, // ABORTED
	"11": true, // OUT_OF_RANGE
	"14": true, // UNAVAILABLE
	"15": true, // DATA_LOSS
}

// exhausted is the gRPC status code RESOURCE_EXHAUSTED, which is retryable only if the collector
// sends a retry delay.
const exhausted = "8"

func (c *client) exportGRPC(ctx context.Context, body []byte) error {
	resp, b, err := c.post(ctx, body)
	if err != nil {
		return err
	}
	trailer := resp.Trailer
	// A response without a message may have its status in the headers, instead of in the trailers.
	// gRPC calls this a trailers-only response.
	if resp.Header.Get("Grpc-Status") != "" {
		trailer = resp.Header
	}
	code := trailer.Get("Grpc-Status")
	switch code {
	case "0":
		message, err := unframe(b)
		if err != nil {
			return backoff.Permanent(fmt.Errorf("%s: %w", c.url.Host, err))
		}
		return checkResponse(message)
	case "":
		return backoff.Permanent(fmt.Errorf("%s does not speak gRPC; try %sPROTOCOL=http/protobuf", c.url.Host, general))
	}
	text := trailer.Get("Grpc-Message")
	if plain, err := url.PathUnescape(text); err == nil {
		text = plain
	}
	err = fmt.Errorf("%s: gRPC status %s: %q", c.url.Host, code, text[:min(len(text), 500)])
	delay := retryDelay(trailer.Get("Grpc-Status-Details-Bin"))
	if retryable[code] || code == exhausted && delay > 0 {
		return c.retryAfter(err, delay)
	}
	return backoff.Permanent(err)
}

// retryDelay looks for a google.rpc.RetryInfo among the details of a google.rpc.Status, and returns
// its delay. It returns 0 if there is no RetryInfo.
func retryDelay(details string) (delay time.Duration) {
	status, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(details, "="))
	if err != nil {
		return 0
	}
	for detail := range fields(status, 3) {
		if !strings.HasSuffix(string(detail.first(1).bytes), "/google.rpc.RetryInfo") {
			continue
		}
		d := detail.first(2).first(1) // a google.protobuf.Duration
		seconds, nanos := d.first(1).varint, d.first(2).varint
		if seconds <= uint64(maxElapsed/time.Second) && nanos < uint64(time.Second) {
			return time.Duration(seconds)*time.Second + time.Duration(nanos)
		}
		// The requested delay is negative or longer than maxElapsed, the time limit for all
		// attempts together. Return a delay above that limit, so that the caller stops retrying.
		return 2 * maxElapsed
	}
	return 0
}
