// Package otlp exports the spans from package edgeproxy to an OpenTelemetry collector, using OTLP over HTTP. Its queue
// is bounded: if the collector is slow or down, spans are dropped and requests are never delayed.
//
// [Exporter.Run] owns the sending goroutine.
package otlp

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
)

// Config configures an Exporter. Endpoint is required.
type Config struct {
	Endpoint string         // URL of the collector, "http://127.0.0.1:4318/v1/traces"
	Node     perigee.NodeID // the node that produces the spans
	Region   perigee.Region
	Every    time.Duration // maximum batching delay; default 5 s
	Logger   *slog.Logger  // nil = slog.Default()
}

const (
	maxQueuedSpans  = 4096             // queue capacity; further spans are dropped
	exportTimeout   = 10 * time.Second // timeout for one export request
	shutdownTimeout = 3 * time.Second  // timeout for the final flush
	logInterval     = time.Minute      // minimum time between warnings about failed exports
)

// Exporter implements edgeproxy.Spans by sending spans to a collector. It is safe for concurrent use.
type Exporter struct {
	cfg    Config
	tracer atomic.Pointer[trace.Tracer] // nil = not running: spans are dropped
}

// New checks cfg. Nothing is sent before Run.
func New(cfg Config) (*Exporter, error) {
	u, err := url.Parse(cfg.Endpoint)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return nil, fmt.Errorf("invalid trace endpoint %q: expected a URL like %q", cfg.Endpoint, "http://127.0.0.1:4318/v1/traces")
	}

	if cfg.Every == 0 {
		cfg.Every = 5 * time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	return &Exporter{cfg: cfg}, nil
}

// Run exports spans until ctx is canceled, then flushes the queue for up to three seconds.
func (e *Exporter) Run(ctx context.Context) error {
	client, err := otlptracehttp.New(ctx, otlptracehttp.WithEndpointURL(e.cfg.Endpoint), otlptracehttp.WithTimeout(exportTimeout), otlptracehttp.WithCompression(otlptracehttp.GzipCompression))
	if err != nil {
		return fmt.Errorf("send traces to %s: %w", e.cfg.Endpoint, err)
	}
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(&loggingExporter{SpanExporter: client, log: e.cfg.Logger}, sdktrace.WithMaxQueueSize(maxQueuedSpans), sdktrace.WithBatchTimeout(e.cfg.Every), sdktrace.WithExportTimeout(exportTimeout)),
		sdktrace.WithSampler(sdktrace.AlwaysSample()), // the caller of Record has already sampled
		sdktrace.WithIDGenerator(presetIDGenerator{}),
		sdktrace.WithResource(resource.NewSchemaless(
			attribute.String("service.name", "perigee"), attribute.String("service.version", perigee.Version),
			attribute.String("service.instance.id", string(e.cfg.Node)), attribute.String("perigee.region", string(e.cfg.Region)),
		)),
	)
	t := provider.Tracer("github.com/perigee-edge/perigee/edgeproxy")
	e.tracer.Store(&t)
	<-ctx.Done()
	e.tracer.Store(nil)
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	_ = provider.Shutdown(last) // export failures are already logged
	return nil
}

// Record queues a span.
func (e *Exporter) Record(s edgeproxy.Span) {
	t := e.tracer.Load()
	if t == nil {
		return
	}
	ctx := context.WithValue(context.Background(), spanKey{}, &s)
	if s.Parent != [8]byte{} {
		ctx = trace.ContextWithSpanContext(ctx, trace.NewSpanContext(trace.SpanContextConfig{
			TraceID:    s.Trace,
			SpanID:     s.Parent,
			TraceFlags: trace.FlagsSampled,
			Remote:     s.Remote,
		}))
	}
	kind := map[edgeproxy.SpanKind]trace.SpanKind{edgeproxy.SpanServer: trace.SpanKindServer, edgeproxy.SpanClient: trace.SpanKindClient}[s.Kind]
	_, span := (*t).Start(ctx, s.Name, trace.WithTimestamp(s.Start), trace.WithSpanKind(kind), trace.WithAttributes(toOTelAttributes(s.Attributes)...))
	for _, link := range s.Links {
		span.AddLink(trace.Link{SpanContext: trace.NewSpanContext(trace.SpanContextConfig{
			TraceID:    link.Trace,
			SpanID:     link.Span,
			TraceFlags: trace.FlagsSampled,
			Remote:     true,
		})})
	}
	if s.Failed != "" {
		span.SetStatus(codes.Error, s.Failed)
	}
	span.End(trace.WithTimestamp(s.End))
}

func toOTelAttributes(list []slog.Attr) []attribute.KeyValue {
	out := make([]attribute.KeyValue, len(list))
	for i, a := range list {
		if a.Value.Kind() == slog.KindInt64 {
			out[i] = attribute.Int64(a.Key, a.Value.Int64())
		} else {
			out[i] = attribute.String(a.Key, a.Value.String())
		}
	}
	return out
}

type spanKey struct{}

// presetIDGenerator is an ID generator that returns a span's existing IDs, which were propagated when the span
// started.
type presetIDGenerator struct{}

// NewIDs implements sdktrace.IDGenerator.
func (presetIDGenerator) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	s := ctx.Value(spanKey{}).(*edgeproxy.Span)
	return s.Trace, s.ID
}

// NewSpanID implements sdktrace.IDGenerator.
func (presetIDGenerator) NewSpanID(ctx context.Context, _ trace.TraceID) trace.SpanID {
	return ctx.Value(spanKey{}).(*edgeproxy.Span).ID
}

// loggingExporter logs export failures at most once per logInterval. It is not safe for concurrent use.
type loggingExporter struct {
	sdktrace.SpanExporter
	log        *slog.Logger
	lastLogged time.Time
}

// ExportSpans implements sdktrace.SpanExporter.
func (c *loggingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	if err := c.SpanExporter.ExportSpans(ctx, spans); err != nil && time.Since(c.lastLogged) > logInterval {
		c.lastLogged = time.Now()
		c.log.Warn("traces were lost: export to the collector failed", "err", err)
	}
	return nil
}
