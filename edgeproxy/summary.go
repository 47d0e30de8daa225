package edgeproxy

import (
	"encoding/binary"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

// RequestSummary describes a finished request to Config.Observe. Like the access log, it has no query string, and no
// path if a residency rule or a jurisdiction excludes this node. Its text comes from clients and guests and may contain any bytes.
type RequestSummary struct {
	ID       string
	Started  time.Time
	Duration time.Duration // until the end of the response, or of the handshake of a WebSocket
	Function string        // "" if the request matched no function
	Method   string
	Host     string
	Path     string // escaped
	Status   int    // 499 if the client left before the response
	Bytes    int64  // size of the response body as sent

	Outcome reqctx.Outcome // how the request has ended for its client
	Wait    time.Duration  // until the response began; Duration if none did

	Trigger string // kind of trigger that sent the request, if any
	Caller  string // function that sent the request, if any
	Client  uint16 // a hash of the client's address, equal on all gateways and too short to identify it; 0 if unknown

	Region    perigee.Region // "" if the function did not run; this node's region for cache hits
	Node      perigee.NodeID
	Revision  perigee.RevisionID
	Placement string // why that node was chosen
	ColdStart bool
	CacheHit  bool

	Failure *RequestFailure // nil unless the request was refused or failed

	Within string // the group of regions that the summary must not leave: the jurisdiction of its object or database

	// A gateway outside the jurisdiction of the request's database sets Withheld, and leaves out the path and the guest's text.
	// The node that runs the function then makes the whole summary, and names that gateway in Entry and EntryNode.
	Withheld  bool
	Entry     perigee.Region
	EntryNode perigee.NodeID

	StoredTiming string // the result of Timing, for a summary that was read from a file
	breakdown    breakdown
}

// Timing returns the parts of the request's duration, in the format of HeaderTiming.
func (s *RequestSummary) Timing() string {
	if s.breakdown == (breakdown{}) {
		return s.StoredTiming
	}
	return timeline.Encode(s.breakdown.parts(s.Duration))
}

// RequestFailure explains why a request was refused or failed.
type RequestFailure struct {
	Refused   bool   // the gateway responded with an error without running the function
	Exception bool   // the function threw an exception, crashed or exceeded a limit
	Cause     string // label of the refusals metric, or "exception"
	Message   string
	Rule      string // the responsible setting, if any
	Remedy    string
}

// CanonicalHost converts the value of a Host header to the form of RequestSummary.Host.
func CanonicalHost(header string) string { return canonicalHost(header) }

// maxSummaryTextBytes limits each client-supplied value in a RequestSummary.
const maxSummaryTextBytes = 256

// summary describes the finished request. It does not allocate for an ordinary successful request.
func (v *requestState) summary(elapsed time.Duration) RequestSummary {
	r := v.clientRequest
	s := RequestSummary{
		ID:        v.meta.id,
		Started:   v.startedAt,
		Duration:  elapsed,
		Method:    r.Method,
		Host:      v.host,
		Status:    v.response.status,
		Bytes:     v.response.wireBytes,
		Outcome:   v.classify(v.err),
		Wait:      elapsed,
		Trigger:   v.meta.triggerKind,
		Client:    hashClient(v.meta.clientIP),
		breakdown: v.breakdown(elapsed),
	}
	if at := v.response.headerAt; !at.IsZero() {
		s.Wait = at.Sub(v.startedAt)
	}

	if v.mayRecordDetails() {
		s.Path = r.URL.EscapedPath()
	}

	// These strings share memory with the whole request line, which an observer would otherwise keep alive.
	if len(r.Method)+len(r.Host)+len(r.RequestURI)+len(s.Path) > maxSummaryTextBytes {
		for _, text := range [...]*string{&s.Method, &s.Host, &s.Path} {
			*text = strings.Clone(truncate.Bytes(*text, maxSummaryTextBytes))
		}
	}

	if v.fn != nil {
		s.Function, s.Caller = v.fn.Name, perigee.CallerFrom(r.Context())
	} else if fn := v.privateTarget(v.view); fn != nil && v.excludingResidencyRule == "" {
		s.Function, s.Caller = fn.Name, perigee.CallerFrom(r.Context()) // the call was refused before it was routed
	}
	if (v.err != nil && !s.Outcome.ClientLeft()) || v.exception != "" {
		s.Failure = v.failure()
	}
	s.Withheld = v.isOutsideJurisdiction()
	if !s.Withheld {
		s.Within = v.meta.jurisdiction
	} else {
		s.breakdown = breakdown{} // it names the hosts that the function has called
		if s.Failure != nil && !s.Failure.Refused {
			s.Failure.Message = "The details stay in " + v.meta.jurisdiction + "."
		}
	}

	switch {
	case s.Failure != nil && s.Failure.Refused: // no node is reported for a refused request
	case v.runLocation == servedFromCache, v.cacheResult == cacheCollapsed:
		s.Region, s.Node, s.Revision = v.proxy.cfg.Region, v.proxy.cfg.Self, v.fn.Live.ID
		s.Placement, s.CacheHit = ReasonCached, true
	case v.runLocation != ranNowhere:
		s.Region, s.Node, s.Revision = v.receipt.Region, v.receipt.Node, v.receipt.Revision
		s.Placement, s.ColdStart = v.receipt.Reason, v.receipt.Start == StartCold
	}
	return s
}

// mayRecordDetails reports whether residency and jurisdictions let this node record who has asked for what.
func (v *requestState) mayRecordDetails() bool {
	return v.excludingResidencyRule == "" && !v.isOutsideJurisdiction()
}

// errorForLog returns the text of v.err, which may quote the guest, as far as this node may record it.
func (v *requestState) errorForLog() string {
	if v.isOutsideJurisdiction() {
		return v.errorResponse(v.err).causeLabel
	}
	return v.err.Error()
}

// hashClient takes an IPv6 network for one client, because a host can choose any address in its /64.
func hashClient(address string) uint16 {
	if address == "" {
		return 0
	}
	ip, _ := netip.ParseAddr(address) // the gateway has formatted it
	b := ip.As16()
	key := binary.BigEndian.Uint64(b[:8])
	if ip.Unmap().Is4() {
		key = binary.BigEndian.Uint64(b[8:])
	}

	const goldenRatio = 0x9e3779b97f4a7c15 // Fibonacci hashing
	return uint16(key * goldenRatio >> 48)
}

// failure explains the request's error or exception. It returns nil for redirects.
func (v *requestState) failure() *RequestFailure {
	if v.exception != "" {
		return &RequestFailure{
			Exception: true,
			Cause:     "exception",
			Message:   "Uncaught exception: " + v.exception,
			Remedy:    "`perigee logs " + v.fn.Name + "` shows the function's output.",
		}
	}
	pr := v.errorResponse(v.err)
	if pr.status < http.StatusBadRequest || pr.status == statusClientClosedRequest {
		return nil
	}
	f := &RequestFailure{Cause: pr.causeLabel, Message: pr.messageForAuthor(), Rule: pr.responsibleRule, Remedy: pr.remedy}
	if v.sentError != nil && v.runLocation == ranNowhere {
		f.Refused = true
		return f
	}
	switch Fault(pr.causeLabel) {
	case FaultBudget:
		f.Refused = true
	case FaultTrap, FaultDeadline, FaultMemory, FaultFuel, FaultNoResponse, FaultTooLarge, FaultBad, FaultReturned, LimitNodeBuffers:
		f.Exception = true
	}
	return f
}
