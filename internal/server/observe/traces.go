package observe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/server/otlp"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// tracesTimeout limits how long a shutdown waits for the OpenTelemetry collector to accept the last
// traces.
const tracesTimeout = 5 * time.Second

// tracingWanted reports whether the environment configures tracing. Tracing is off by default,
// because without a collector it would make a small push 25% slower and fill the log.
func tracingWanted() bool {
	if strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") {
		return false
	}
	exporter := os.Getenv("OTEL_TRACES_EXPORTER")
	return exporter != "none" && (exporter != "" ||
		os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" || os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") != "")
}

// Tracing is an observer that sends traces to an OpenTelemetry collector.
type Tracing struct {
	requestSpans
	provider     *sdktrace.TracerProvider
	stopRetrying context.CancelFunc
	exports      *atomic.Pointer[task.Task] // gets the result of each export; empty until the storage is open
}

// StartTracing enables tracing according to the environment. It returns nil if tracing is off.
func StartTracing(ctx context.Context, version string) (_ *Tracing, err error) {
	if !tracingWanted() {
		return nil, nil
	}
	// Give the exporter a context that Close cancels. This stops the exporter's retries, so that a
	// shutdown does not wait for them.
	retryCtx, stopRetrying := context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			stopRetrying()
		}
	}()
	exporter, err := newExporter(retryCtx)
	if err != nil {
		return nil, err
	}
	about, err := resource.New(ctx, resource.WithAttributes(semconv.ServiceName("elliptics-registry"), semconv.ServiceVersion(version)),
		resource.WithFromEnv()) // lets OTEL_SERVICE_NAME override the name
	if err != nil {
		return nil, errors.Join(fmt.Errorf("tracing (OTEL_* in the environment): %w", err), exporter.Shutdown(ctx))
	}
	exports := new(atomic.Pointer[task.Task])
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(reportingExporter{exporter, retryCtx, exports}), sdktrace.WithResource(about))
	otel.SetTracerProvider(provider)
	otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}))
	return &Tracing{requestSpans: requestSpans{otel.Tracer(tracerName)}, provider: provider, stopRetrying: stopRetrying, exports: exports}, nil
}

// TraceStorage traces the requests to the storage, and reports failed exports among its tasks. It
// must be called before the first request.
func (t *Tracing) TraceStorage(storage *backend.Storage) {
	storage.Trace(traceGroups())
	t.exports.Store(storage.Store().Tasks().Task("traces"))
}

// Close sends the remaining traces.
func (t *Tracing) Close() error {
	t.stopRetrying()
	ctx, cancel := context.WithTimeout(context.Background(), tracesTimeout)
	defer cancel()
	return t.provider.Shutdown(ctx)
}

// reportingExporter reports each export to a task, so that the status shows a failing collector.
type reportingExporter struct {
	sdktrace.SpanExporter
	running context.Context // ends with the shutdown
	exports *atomic.Pointer[task.Task]
}

// ExportSpans implements sdktrace.SpanExporter.
func (e reportingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	if exports := e.exports.Load(); exports != nil {
		exports.Report(e.running, httperr.WithoutURL(err))
	}
	return err
}

// CheckTracing validates the tracing environment, and returns the error that StartTracing would
// return.
func CheckTracing() error {
	if !tracingWanted() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), tracesTimeout)
	defer cancel()
	exporter, err := newExporter(ctx)
	if err != nil {
		return err
	}
	return exporter.Shutdown(ctx)
}

// newExporter returns the exporter selected by the environment. It does not connect yet.
func newExporter(ctx context.Context) (exporter sdktrace.SpanExporter, err error) {
	switch kind := os.Getenv("OTEL_TRACES_EXPORTER"); kind {
	case "", "otlp":
		exporter, err = otlp.New(ctx)
	case "console":
		exporter, err = stdouttrace.New()
	default:
		err = fmt.Errorf("OTEL_TRACES_EXPORTER: invalid value %q; expected otlp, console, or none", kind)
	}
	if err != nil {
		return nil, fmt.Errorf("environment: %w", err)
	}
	return exporter, nil
}

const tracerName = "github.com/elliptics-registry/elliptics-registry"

// traceGroups returns a tracer that creates a span for each request to an Elliptics group.
func traceGroups() kv.Tracer {
	tracer := otel.Tracer(tracerName)
	return func(ctx context.Context, op string, group uint32, kind string) (context.Context, func(error)) {
		ctx, span := tracer.Start(ctx, "elliptics "+op, trace.WithSpanKind(trace.SpanKindClient),
			trace.WithAttributes(attribute.Int64("elliptics.group", int64(group)), attribute.String("elliptics.kind", kind)))
		return ctx, func(err error) {
			// A missing record and a write conflict are valid answers, so they do not mark the span
			// as failed.
			if err != nil && !errors.Is(err, wire.ErrNotFound) && !errors.Is(err, wire.ErrConflict) {
				span.RecordError(err)
				span.SetStatus(codes.Error, "request failed")
			}
			span.End()
		}
	}
}
