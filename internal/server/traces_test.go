package server_test

import (
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	spans "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

// traces is an OpenTelemetry collector.
type traces struct {
	*httptest.Server
	mu    sync.Mutex
	text  strings.Builder // everything received so far
	spans []*spans.Span
}

func newTraces(t *testing.T) *traces {
	c := &traces{}
	c.Server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		var sent spans.TracesData // equals ExportTraceServiceRequest on the wire
		if err != nil || proto.Unmarshal(b, &sent) != nil {
			t.Error("the collector cannot parse the request")
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.text.WriteString(sent.String())
		for _, of := range sent.ResourceSpans {
			for _, in := range of.ScopeSpans {
				c.spans = append(c.spans, in.Spans...)
			}
		}
	}))
	t.Cleanup(c.Close)
	return c
}

// Each request is a span named after its route, with a child span for each storage request. All
// spans are flushed at shutdown, and none contains a secret.
func TestTraces(t *testing.T) {
	c := newTraces(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.URL)
	r := configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1, 2, 3), 1, 2, 3),
		more:      loginsOf(t, "ali"),
	}.start(t)
	ali := basic("ali")
	content := []byte("hello")
	resp := anonymous(t).Expect(http.StatusAccepted, "POST", r.url+"/v2/hello/blobs/uploads/", nil, "Authorization", ali)
	location := resp.Header.Get("Location")
	anonymous(t).Expect(http.StatusCreated, "PUT", location+"&digest="+digestOf(content), content, "Authorization", ali)
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/hello/blobs/"+digestOf(content), nil, "Authorization", ali)
	r.stop()

	c.mu.Lock()
	defer c.mu.Unlock()
	names, groups := map[string]string{}, map[string]map[int64]bool{} // keyed by the ID of the request's span
	for _, s := range c.spans {
		if s.Kind == spans.Span_SPAN_KIND_SERVER {
			names[string(s.SpanId)] = s.Name
			groups[s.Name] = map[int64]bool{}
		}
	}
	for _, s := range c.spans {
		for _, a := range s.Attributes {
			if name := names[string(s.ParentSpanId)]; name != "" && a.Key == "elliptics.group" {
				groups[name][a.Value.GetIntValue()] = true
			}
		}
	}
	require.Len(t, groups, 3)
	require.Contains(t, groups, "POST /v2/{name}/blobs/uploads/")
	require.Len(t, groups["PUT /v2/{name}/blobs/uploads/{id}"], 3, "each group gets the blob")
	require.NotEmpty(t, groups["GET /v2/{name}/blobs/{digest}"])

	require.Contains(t, c.text.String(), "elliptics-registry")
	_, token, _ := strings.Cut(location, "_state=")
	require.NotEmpty(t, token)
	for _, secret := range []string{token, "s3cr3t", strings.TrimPrefix(ali, "Basic ")} {
		require.NotContains(t, c.text.String(), secret)
	}
}

// OTEL_SDK_DISABLED overrides the variables that enable tracing.
func TestTracesAreDisabled(t *testing.T) {
	c := newTraces(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.URL)
	t.Setenv("OTEL_SDK_DISABLED", "True")
	r := configFile{elliptics: oneGroup(t)}.start(t)
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/", nil)
	r.stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	require.Empty(t, c.spans)
}

// A request's span continues the client's trace, and has the attributes of OpenTelemetry's semantic
// conventions.
func TestSpanOfARequest(t *testing.T) {
	c := newTraces(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.URL)
	r := configFile{elliptics: oneGroup(t)}.start(t)
	const traceID, spanID = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
	resp := anonymous(t).Do("GET", r.url+"/v2/hello/manifests/none?secret=1", nil,
		"Traceparent", "00-"+traceID+"-"+spanID+"-01", "User-Agent", "test/1", "X-Forwarded-For", "192.0.2.1")
	require.Equal(t, http.StatusNotFound, resp.StatusCode)
	r.stop()

	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.spans, func(s *spans.Span) bool { return s.Kind == spans.Span_SPAN_KIND_SERVER })
	require.GreaterOrEqual(t, i, 0)
	span := c.spans[i]
	require.Equal(t, "GET /v2/{name}/manifests/{reference}", span.Name)
	require.Equal(t, traceID, hex.EncodeToString(span.TraceId))
	require.Equal(t, spanID, hex.EncodeToString(span.ParentSpanId))
	attributes := map[string]string{}
	for _, a := range span.Attributes {
		attributes[a.Key] = a.Value.GetStringValue()
		if n := a.Value.GetIntValue(); n != 0 {
			attributes[a.Key] = strconv.FormatInt(n, 10)
		}
	}
	require.NotEmpty(t, attributes["network.peer.port"])
	delete(attributes, "network.peer.port")
	require.Equal(t, map[string]string{
		"http.request.method": "GET", "url.scheme": "http", "url.path": "/v2/hello/manifests/none", "network.protocol.version": "1.1",
		"server.address": "127.0.0.1", "server.port": resp.Request.URL.Port(),
		"network.peer.address": "127.0.0.1", "client.address": "127.0.0.1", "user_agent.original": "test/1",
		"http.route": "/v2/{name}/manifests/{reference}", "http.response.status_code": "404", "http.response.body.size": strconv.Itoa(len(resp.Content)),
	}, attributes)
}
