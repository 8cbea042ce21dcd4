package otlp

import (
	"context"
	"encoding/base64"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// A collector gets the spans that were exported, in each protocol.
func TestSpansArrive(t *testing.T) {
	for _, grpc := range []bool{false, true} {
		for _, useTLS := range []bool{false, true} {
			for _, compression := range []string{"", "gzip"} {
				name := map[bool]string{false: "http", true: "grpc"}[grpc] + map[bool]string{true: " tls"}[useTLS] + " " + compression
				t.Run(strings.TrimSpace(name), func(t *testing.T) {
					c := startCollector(t, grpc, useTLS)
					c.use(t)
					t.Setenv("OTEL_EXPORTER_OTLP_COMPRESSION", compression)
					t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b, x-data-bin=\xff")
					exporter, err := New(t.Context())
					require.NoError(t, err)
					sent := tracetest.SpanStubs{
						{Name: "GET /v2/", Attributes: []attribute.KeyValue{attribute.Int("elliptics.group", 3)}},
						{Name: strings.Repeat("é", 1000)},
					}
					require.NoError(t, exporter.ExportSpans(t.Context(), sent.Snapshots()))
					require.NoError(t, exporter.Shutdown(t.Context()))

					got := c.received()
					require.Len(t, got, 1)
					require.Equal(t, "a b", got[0].header.Get("Api-Key"))
					if grpc {
						require.Equal(t, "/opentelemetry.proto.collector.trace.v1.TraceService/Export", got[0].path)
						require.Equal(t, "application/grpc", got[0].header.Get("Content-Type"))
						require.Equal(t, "trailers", got[0].header.Get("Te"))
						require.Equal(t, "/w", got[0].header.Get("X-Data-Bin"), "binary metadata is in base64")
					} else {
						require.Equal(t, "/v1/traces", got[0].path)
						require.Equal(t, "application/x-protobuf", got[0].header.Get("Content-Type"))
					}
					require.Len(t, got[0].spans.ResourceSpans, 1)
					require.Len(t, got[0].spans.ResourceSpans[0].ScopeSpans, 1)
					spans := got[0].spans.ResourceSpans[0].ScopeSpans[0].Spans
					require.Len(t, spans, 2)
					require.Equal(t, sent[0].Name, spans[0].Name)
					require.Equal(t, "elliptics.group", spans[0].Attributes[0].Key)
					require.EqualValues(t, 3, spans[0].Attributes[0].Value.GetIntValue())
					require.Equal(t, sent[1].Name, spans[1].Name)
				})
			}
		}
	}
}

// message is a protobuf message with one field.
func message(number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
}

func number(number protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), value)
}

// retryInfo is a google.rpc.Status that says when to retry.
func retryInfo(seconds, nanos uint64) string {
	delay := message(1, append(number(1, seconds), number(2, nanos)...))
	detail := append(message(1, []byte("type.googleapis.com/google.rpc.RetryInfo")), message(2, delay)...)
	status := append(number(1, 8), message(3, message(1, []byte("type.googleapis.com/google.rpc.Help")))...)
	return base64.RawStdEncoding.EncodeToString(append(status, message(3, detail)...))
}

// Failures that the specification calls retryable are retried.
func TestRetries(t *testing.T) {
	rejected := message(1, append(number(1, 2), message(2, []byte("too old"))...))
	for name, c := range map[string]struct {
		grpc      bool
		answers   []answer
		impatient bool
		attempts  int
		err       string // the error of the last attempt
	}{
		"HTTP retryable":        {answers: []answer{{http: 429}, {http: 502}, {http: 503}, {http: 504}}, attempts: 5},
		"HTTP 500":              {answers: []answer{{http: 500, message: []byte("no\nroom")}}, attempts: 1, err: `500 Internal Server Error: "no\nroom"`},
		"HTTP 400":              {answers: []answer{{http: 400}}, attempts: 1, err: "400 Bad Request"},
		"HTTP too late":         {answers: []answer{{http: 503, header: http.Header{"Retry-After": {"3600"}}}}, attempts: 1, err: "503 Service Unavailable"},
		"HTTP while stopping":   {answers: []answer{{http: 503}}, impatient: true, attempts: 1, err: "503 Service Unavailable"},
		"HTTP rejected":         {answers: []answer{{http: 200, message: rejected}}, attempts: 1, err: `rejected 2 spans: "too old"`},
		"HTTP long response":    {answers: []answer{{http: 200, message: make([]byte, maxResponse+1)}}, attempts: 1, err: "longer than"},
		"gRPC retryable":        {grpc: true, answers: []answer{{code: "1"}, {code: "4"}, {code: "10"}, {code: "11"}, {code: "14"}, {code: "15"}}, attempts: 7},
		"gRPC invalid argument": {grpc: true, answers: []answer{{code: "3"}}, attempts: 1, err: `gRPC status 3: "50% full"`},
		"gRPC exhausted":        {grpc: true, answers: []answer{{code: "8"}}, attempts: 1, err: "gRPC status 8"},
		"gRPC retry info":       {grpc: true, answers: []answer{{code: "8", detail: retryInfo(0, 1000)}}, attempts: 2},
		"gRPC too late":         {grpc: true, answers: []answer{{code: "8", detail: retryInfo(3600, 0)}}, attempts: 1, err: "gRPC status 8"},
		"gRPC behind a proxy":   {grpc: true, answers: []answer{{http: 503}}, attempts: 2},
		"gRPC without a status": {grpc: true, answers: []answer{{http: 200}}, attempts: 1, err: "does not speak gRPC"},
		"gRPC rejected":         {grpc: true, answers: []answer{{code: "0", message: rejected}}, attempts: 1, err: `rejected 2 spans: "too old"`},
	} {
		t.Run(name, func(t *testing.T) {
			server := startCollector(t, c.grpc, false, c.answers...)
			server.use(t)
			s, err := readSettings()
			require.NoError(t, err)
			retryCtx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.impatient {
				cancel()
			}
			client := newClient(retryCtx, s)
			client.pause = time.Microsecond
			sent := &tracepb.ResourceSpans{SchemaUrl: "https://example.com"}
			err = client.UploadTraces(t.Context(), []*tracepb.ResourceSpans{sent})
			if c.err == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.err)
			}
			got := server.received()
			require.Len(t, got, c.attempts)
			for _, r := range got {
				require.True(t, proto.Equal(sent, r.spans.ResourceSpans[0]))
			}
			require.NoError(t, client.Stop(t.Context()))
		})
	}
}

// A shutdown does not wait for a collector that is down.
func TestCollectorIsDown(t *testing.T) {
	for _, grpc := range []bool{false, true} {
		c := startCollector(t, grpc, false)
		c.use(t)
		c.Close()
		retryCtx, stop := context.WithCancel(t.Context())
		exporter, err := New(retryCtx)
		require.NoError(t, err)
		done := make(chan error, 1)
		go func() { done <- exporter.ExportSpans(t.Context(), tracetest.SpanStubs{{Name: "a"}}.Snapshots()) }()
		stop()
		select {
		case err := <-done:
			require.ErrorContains(t, err, "connection refused")
		case <-time.After(time.Minute):
			t.Fatal("the exporter still retries")
		}
	}
}

func TestRetryDelay(t *testing.T) {
	require.Equal(t, 1500*time.Millisecond, retryDelay(retryInfo(1, 5e8)))

	// A collector cannot cause a busy loop by requesting a tiny delay.
	var wait *backoff.RetryAfterError
	require.ErrorAs(t, (&client{pause: time.Second}).retryAfter(context.Canceled, 1), &wait)
	require.Equal(t, time.Second, wait.Duration)
}

// Arbitrary responses must not cause a panic.
func FuzzResponse(f *testing.F) {
	status, _ := base64.RawStdEncoding.DecodeString(retryInfo(1, 5e8))
	f.Add(status)
	f.Add(frame(message(1, number(1, 2)), false))
	f.Add(frame([]byte{0x1f, 0x8b}, true))
	f.Fuzz(func(t *testing.T, b []byte) {
		if d := retryDelay(base64.RawStdEncoding.EncodeToString(b)); d < 0 || d > 2*maxElapsed {
			t.Errorf("delay of %v", d)
		}
		_ = checkResponse(b)
		if m, err := unframe(b); err == nil && b[0] == 0 && string(frame(m, false)[1:]) != string(b[1:]) {
			t.Errorf("%x becomes %x", b, m)
		}
	})
}
