package edgeproxy

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

// accessLogQueueSize is the number of lines that can wait to be written. Further lines are dropped and counted,
// because a slow disk must not slow down clients.
const accessLogQueueSize = 4096

// accessLog writes a line of JSON per request. docs/operate/accesslog.md explains the fields.
type accessLog struct {
	w      io.Writer
	lines  chan []byte // log lines waiting to be written; the channel is never closed
	onDrop func()
}

// accessLogEntry describes one request. To keep secrets out of the log, it omits query strings and all headers except
// User-Agent and Referer. If a residency rule or a jurisdiction excludes this node, it also omits those headers, the path
// and the client address.
type accessLogEntry struct {
	Time      string             `json:"time"`
	ID        string             `json:"id"`
	Trace     string             `json:"trace"`
	Client    string             `json:"client,omitempty"`
	Method    string             `json:"method"`
	Scheme    string             `json:"scheme"`
	Host      string             `json:"host"`
	Path      string             `json:"path,omitempty"`
	Protocol  string             `json:"protocol"`
	TLS       string             `json:"tls,omitempty"`
	Status    int                `json:"status"`
	Received  int64              `json:"received_bytes"`
	Sent      int64              `json:"sent_bytes"`
	Millis    float64            `json:"ms"`
	Function  string             `json:"function,omitempty"`
	Revision  perigee.RevisionID `json:"revision,omitempty"`
	Via       perigee.NodeID     `json:"via,omitempty"`
	EntryNode perigee.NodeID     `json:"entry"`
	Node      perigee.NodeID     `json:"node,omitempty"`
	Region    perigee.Region     `json:"region,omitempty"`
	StartKind string             `json:"start,omitempty"`
	Reason    string             `json:"reason,omitempty"`
	Cache     string             `json:"cache,omitempty"`
	Attempts  int                `json:"tries"`
	HopMillis float64            `json:"hop_ms,omitempty"`
	Fuel      uint64             `json:"fuel,omitempty"`
	Agent     string             `json:"user_agent,omitempty"`
	Referer   string             `json:"referer,omitempty"`
	Error     string             `json:"error,omitempty"`
}

func newAccessLog(w io.Writer, dropped func()) *accessLog {
	return &accessLog{w: w, lines: make(chan []byte, accessLogQueueSize), onDrop: dropped}
}

// run writes lines until ctx is canceled, then flushes the queue.
func (l *accessLog) run(ctx context.Context) error {
	for {
		select {
		case line := <-l.lines:
			l.write(line)
		case <-ctx.Done():
			for {
				select {
				case line := <-l.lines:
					l.write(line)
				default:
					return nil
				}
			}
		}
	}
}

func (l *accessLog) write(line []byte) {
	if _, err := l.w.Write(line); err != nil {
		l.onDrop()
	}
}

// logRequest queues the log line for a finished request.
func (l *accessLog) logRequest(v *requestState, elapsed time.Duration) {
	r := v.clientRequest
	line := accessLogEntry{
		Time:      v.startedAt.UTC().Format("2006-01-02T15:04:05.000Z07:00"),
		ID:        v.meta.id,
		Trace:     v.trace.traceIDHex(),
		Method:    r.Method,
		Scheme:    v.meta.scheme,
		Host:      truncateForDisplay(v.host),
		Protocol:  r.Proto,
		Status:    v.response.status,
		Sent:      v.response.wireBytes,
		Millis:    millis(elapsed),
		EntryNode: v.proxy.cfg.Self,
		Node:      v.receipt.Node,
		Region:    v.receipt.Region,
		Revision:  v.receipt.Revision,
		StartKind: v.receipt.Start,
		Reason:    v.receipt.Reason,
		Cache:     v.cacheResult,
		Attempts:  v.attempts,
		HopMillis: millis(v.receipt.Hop),
		Fuel:      v.receipt.Fuel,
	}

	if v.mayRecordDetails() {
		line.Client, line.Path = v.meta.clientIP, truncate.Bytes(r.URL.EscapedPath(), maxLoggedValueBytes)
		line.Agent, line.Referer = truncate.Bytes(r.Header.Get("User-Agent"), maxLoggedValueBytes), withoutQuery(r.Header.Get("Referer"))
	}

	if by, passed := conn.SessionOf(r.Context()).PassedFrom(); passed {
		line.Via = by.ID // the gateway that tunneled the client's TLS connection to this node
	}
	if r.TLS != nil {
		line.TLS = tls.VersionName(r.TLS.Version)
	}
	switch {
	case v.body != nil:
		line.Received = v.body.bytesRead.Load()
	case v.upgrade != nil:
		line.Received = v.upgrade.bytesReceived.Load()
	}
	if v.fn != nil {
		line.Function = v.fn.Name
	}
	if v.err != nil {
		line.Error = truncate.Bytes(v.errorForLog(), maxLoggedValueBytes)
	}

	b, err := json.Marshal(&line)
	if err != nil {
		return // encoding strings and numbers cannot fail
	}

	// A slow or full disk costs log lines instead of delaying requests.
	select {
	case l.lines <- append(b, '\n'):
	default:
		l.onDrop()
	}
}

// maxLoggedValueBytes is the maximum length of a client-supplied value in the log, in bytes.
const maxLoggedValueBytes = 1024

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// withoutQuery removes the parts of a URL that may contain secrets: user info, query and fragment.
func withoutQuery(s string) string {
	if s == "" {
		return ""
	}
	u, err := url.Parse(s)
	if err != nil {
		return ""
	}
	u.User, u.RawQuery, u.Fragment = nil, "", ""
	return truncate.Bytes(u.String(), maxLoggedValueBytes)
}
