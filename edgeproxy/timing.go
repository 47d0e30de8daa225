package edgeproxy

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/sfv"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// headerServerTiming is the W3C Server Timing header, which browser developer tools display.
const headerServerTiming = "Server-Timing"

// HeaderTiming has the parts of a request's duration, in the response to a Target that is Authorized. After a slow
// body without a length, a trailer updates it.
const HeaderTiming = "Perigee-Timing"

// slowBody is the time after the header from which a response is worth a trailer with its final parts.
const slowBody = 2 * time.Millisecond

// serverTiming has the times of a request's final attempt.
type serverTiming struct {
	attemptStart time.Time     // start of the final attempt; zero if there was none
	workerTime   time.Duration // time on the worker until the response header; 0 if unknown

	local      *timeline.Timeline // set if the function ran on this node
	remote     string             // the encoded parts of a peer
	relayed    bool               // the peer's response was complete
	unanswered time.Duration      // time on a peer that sent no response
}

// formatServerTiming returns the Server-Timing value for the response, or "" to omit it. It is not sent by default,
// because it could reveal how a function works.
func (v *requestState) formatServerTiming() string {
	if v.receiptLevel != ReceiptFull && !v.publishesParts {
		return ""
	}
	now := time.Now()
	entry, run := now.Sub(v.startedAt), v.timing.workerTime
	if !v.timing.attemptStart.IsZero() {
		entry = v.timing.attemptStart.Sub(v.startedAt)
		if v.runLocation == ranLocally {
			run = now.Sub(v.timing.attemptStart)
		}
	}
	b := sfv.AppendMillis(append(make([]byte, 0, 64), "entry;dur="...), entry)
	if v.runLocation == ranOnPeer {
		b = sfv.AppendMillis(append(b, ", hop;dur="...), v.receipt.Hop)
	}
	if run > 0 {
		b = append(append(append(b, ", run;desc="...), v.receipt.Start...), ";dur="...)
		b = sfv.AppendMillis(b, run)
	}
	if v.publishesParts {
		b = appendServerTimingParts(b, v.partsSoFar())
	}
	return string(b)
}

func appendServerTimingParts(b []byte, parts []timeline.Part) []byte {
	for _, p := range parts {
		if p.Kind == timeline.Gateway || (p.Calls == 0 && p.Duration < 100*time.Microsecond) { // the first is "entry", the second 0.0
			continue
		}
		b = append(append(b, ", "...), p.Kind.String()...)
		if p.Calls > 0 { // browsers show the description instead of the name
			b = fmt.Appendf(b, `;desc="%s %s (%d)"`, p.Kind, p.Name, p.Calls)
		}
		b = sfv.AppendMillis(append(b, ";dur="...), p.Duration)
	}
	return b
}

// readRunTimeHeader reads the worker's processing time from its response header.
func (v *requestState) readRunTimeHeader(h http.Header) {
	v.timing.readParts(h)
	if us, err := strconv.ParseUint(h.Get(headerHopRunTime), 10, 40); err == nil {
		v.timing.workerTime = time.Duration(us) * time.Microsecond
	}
}

// readParts reads the worker's parts from its header or trailer.
func (t *serverTiming) readParts(h http.Header) {
	if values := h[headerHopParts]; len(values) > 0 {
		t.remote = strings.Clone(values[0]) // a RequestSummary must not keep the whole header alive
	}
}

// isInvokedByOwner reports whether the response goes to a user who may see the function's requests. That of a cache fill
// does not.
func (v *requestState) isInvokedByOwner() bool {
	return v.targetFunction != nil && v.targetFunction.Authorized
}

func (v *requestState) encodeParts() []string { return []string{timeline.Encode(v.partsSoFar())} }

func (v *requestState) partsSoFar() []timeline.Part {
	elapsed := time.Since(v.startedAt)
	return v.breakdown(elapsed).parts(elapsed)
}

// breakdown has the sources of a request's parts. Few requests are ever looked at, so they are combined only then.
type breakdown struct {
	gateway, network time.Duration
	local            *timeline.Timeline
	remote           string
	rest             timeline.Kind // the kind of the remaining time
}

func (v *requestState) breakdown(elapsed time.Duration) breakdown {
	t := &v.timing
	switch {
	case v.runLocation == servedFromCache, v.cacheResult == cacheCollapsed:
		return breakdown{rest: timeline.Cache}
	case t.unanswered > 0, t.attemptStart.IsZero():
		return breakdown{gateway: elapsed - t.unanswered}
	}
	b := breakdown{gateway: t.attemptStart.Sub(v.startedAt), local: t.local, remote: t.remote}
	if t.workerTime > 0 {
		b.network = v.receipt.Hop - t.workerTime
	}
	if t.local != nil || (t.relayed && t.remote != "") { // the function's time is known, so only its response was left
		b.rest = timeline.Transfer
	}
	return b
}

// parts returns the parts of a request that took total, with the largest first.
func (b breakdown) parts(total time.Duration) []timeline.Part {
	parts := b.local.AppendParts(timeline.Decode(b.remote))
	parts = timeline.Add(parts, timeline.Gateway, b.gateway)
	// The header of a small response leaves only when the worker has finished, and the trailer has counted that time.
	parts = timeline.Add(parts, timeline.Network, min(b.network, total-timeline.Sum(parts)))
	parts = timeline.Add(parts, b.rest, total-timeline.Sum(parts))
	timeline.Sort(parts)
	return parts
}
