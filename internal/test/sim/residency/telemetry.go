package residency

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/edgeproxy"
)

// Marker values for client data and addresses. A node may log the first of each pair. The second marks requests
// for functions whose residency excludes the node, according to its own View.
const (
	loggableClientData, allowedClientIP      = "said-where-it-may-be", "198.51.100.1"
	restrictedClientData, restrictedClientIP = "said-where-it-must-stay", "203.0.113.99"
)

// telemetry collects a gateway's log, access log, traces and metrics.
type telemetry struct {
	metrics *prometheus.Registry

	mu    sync.Mutex // guards lines
	lines bytes.Buffer
}

// logger returns the node's logger, with all levels enabled.
func (n *telemetry) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(n, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// Write appends log output to the buffer.
func (n *telemetry) Write(b []byte) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lines.Write(b)
}

// Record appends a trace span to the log buffer.
func (n *telemetry) Record(s edgeproxy.Span) { fmt.Fprintln(n, s) }

// fillWithTraceableClientData puts a marker in every client-controlled part of a request and returns the client's
// address. restricted selects the markers that the receiving node must not log.
func (w *World) fillWithTraceableClientData(r *http.Request, restricted bool) string {
	text, from := loggableClientData, allowedClientIP
	if restricted {
		text, from = restrictedClientData, restrictedClientIP
		w.RestrictedRequests++
	}
	r.RemoteAddr = from + ":4711"
	r.URL.Path = path.Join(r.URL.Path, text)
	r.URL.RawQuery = "q=" + text
	r.RequestURI = r.URL.RequestURI()
	for _, name := range []string{"User-Agent", "Referer", "Cookie", "Authorization", "X-Forwarded-For", "Accept"} {
		r.Header.Set(name, text)
	}
	if r.Method == http.MethodPost {
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(text)), int64(len(text))
	}
	return from
}

// CheckTelemetry flushes all nodes' telemetry and checks it for leaks. The World cannot be used afterwards.
func (w *World) CheckTelemetry() error {
	ended, end := context.WithCancel(context.Background())
	end()
	for _, m := range w.nodes {
		if err := m.gateway.Run(ended); err != nil {
			return err
		}
		for line := range strings.Lines(m.telemetry.lines.String()) {
			w.LogLines++
			if strings.Contains(line, restrictedClientData) || strings.Contains(line, restrictedClientIP) {
				w.LogLeaks++
			}
		}
		families, err := m.telemetry.metrics.Gather()
		if err != nil {
			return err
		}
		for _, f := range families {
			for _, series := range f.GetMetric() {
				w.MetricSeries++
				for _, l := range series.GetLabel() {
					if slices.ContainsFunc([]string{loggableClientData, allowedClientIP, restrictedClientData, restrictedClientIP}, func(s string) bool { return strings.Contains(l.GetValue(), s) }) {
						w.MetricLabelLeaks++
					}
				}
				if f.GetName() == "perigee_edgeproxy_access_log_dropped_total" && series.GetCounter().GetValue() > 0 {
					return fmt.Errorf("%s dropped access log lines, so its log cannot be checked", m.ID)
				}
			}
		}
	}
	return nil
}
