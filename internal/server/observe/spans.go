package observe

import (
	"cmp"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// requestSpans is an observer that creates an OpenTelemetry span for each request. It replaces
// OpenTelemetry's own HTTP handler, which would repeat the work of Handler by
// measuring the status, sizes, and duration of each request.
type requestSpans struct{ tracer trace.Tracer }

// Begun starts the span of a request. The span is named after the route pattern, because repository
// names would make the cardinality too high.
func (s requestSpans) Begun(x *Exchange) {
	r := x.Request
	route := cmp.Or(api.Patterns[x.Route], OwnRoute(r.URL.Path))
	ctx := otel.GetTextMapPropagator().Extract(r.Context(), propagation.HeaderCarrier(r.Header))
	ctx, _ = s.tracer.Start(ctx, r.Method+" "+route, trace.WithTimestamp(x.Began), trace.WithSpanKind(trace.SpanKindServer),
		trace.WithAttributes(requestAttributes(r)...), trace.WithAttributes(semconv.HTTPRoute(route), semconv.ClientAddress(x.Client)))
	x.Request = r.WithContext(ctx)
}

func (requestSpans) Ended(x *Exchange) {
	span := trace.SpanFromContext(x.Request.Context())
	span.SetAttributes(semconv.HTTPResponseStatusCode(x.Status))
	if x.In > 0 {
		span.SetAttributes(semconv.HTTPRequestBodySize(int(x.In)))
	}
	if x.Out > 0 {
		span.SetAttributes(semconv.HTTPResponseBodySize(int(x.Out)))
	}
	if x.Status >= http.StatusInternalServerError {
		span.SetStatus(codes.Error, "")
	}
	span.End()
}

var knownMethods = []string{
	http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch,
	http.MethodDelete, http.MethodOptions, http.MethodConnect, http.MethodTrace,
}

// requestAttributes returns the attributes of a request according to OpenTelemetry's conventions.
func requestAttributes(r *http.Request) []attribute.KeyValue {
	scheme := "http"
	if r.TLS != nil {
		scheme = "https"
	}
	method := []attribute.KeyValue{semconv.HTTPRequestMethodKey.String(r.Method)}
	if !slices.Contains(knownMethods, r.Method) {
		method = []attribute.KeyValue{semconv.HTTPRequestMethodOther, semconv.HTTPRequestMethodOriginal(r.Method)}
	}
	list := append(method,
		semconv.URLScheme(scheme), semconv.URLPath(withoutCode(r.URL.Path)),
		semconv.NetworkProtocolVersion(strings.TrimPrefix(r.Proto, "HTTP/")),
	)
	if agent := r.UserAgent(); agent != "" {
		list = append(list, semconv.UserAgentOriginal(agent))
	}
	host, port := splitPort(r.Host)
	list = append(list, semconv.ServerAddress(host))
	if port > 0 {
		list = append(list, semconv.ServerPort(port))
	}
	if peer, port := splitPort(r.RemoteAddr); port > 0 { // not for a Unix socket
		list = append(list, semconv.NetworkPeerAddress(peer), semconv.NetworkPeerPort(port))
	}
	return list
}

// splitPort splits an address into host and port. The port is 0 if the address has none.
func splitPort(address string) (host string, port int) {
	host, digits, err := net.SplitHostPort(address)
	if err != nil {
		return strings.Trim(address, "[]"), 0
	}
	port, _ = strconv.Atoi(digits)
	return host, port
}
