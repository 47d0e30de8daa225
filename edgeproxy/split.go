package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/placement"
)

// splitOf returns the state of a function's traffic split, or nil if it has none.
func (p *Proxy) splitOf(v *perigee.View, fn *perigee.Function) *placement.Split {
	if fn.Split == nil || p.cfg.Split == nil {
		return nil
	}
	return p.cfg.Split(v, fn)
}

// applySplit assigns the request to the candidate of fn's traffic split if the client is in the candidate's share. The
// rest of the gateway, including the cache, then sees the candidate as the live revision. Triggers and webhooks take no
// part in a split.
func (v *requestState) applySplit(fn *perigee.Function) {
	v.split, v.choseRevision = nil, false
	s := v.proxy.splitOf(v.view, fn)
	if !s.Running() || v.isTrigger() || v.isWebhook() {
		return
	}

	v.split = s
	chosen := v.chosenRevision()
	v.choseRevision = chosen == s.Candidate || chosen == s.Live
	inCandidateShare := !v.choseRevision && s.Covers(v.proxy.cfg.Region, v.view.Desired.Regions) && s.Selects(v.splitClient(s.Key))
	if chosen == s.Candidate || inCandidateShare {
		v.fn, v.rollout = s.CandidateFunction(), nil
	}
}

// chosenRevision returns the revision that the client asks for, or "".
func (v *requestState) chosenRevision() perigee.RevisionID {
	if values := v.clientRequest.Header[HeaderRevision]; len(values) > 0 {
		return perigee.RevisionID(strings.ToLower(values[0]))
	}
	if c, err := v.clientRequest.Cookie(cookieRevision); err == nil {
		return perigee.RevisionID(strings.ToLower(c.Value))
	}
	return ""
}

// checkChosenRevision refuses a request whose header names a revision that will not serve it, so that a test of a
// candidate cannot pass on other code. An outdated cookie is ignored, because it would lock its browser out.
func (v *requestState) checkChosenRevision() *errorResponse {
	if len(v.clientRequest.Header[HeaderRevision]) == 0 || v.chosenRevision() == v.fn.Live.ID {
		return nil
	}
	return &errorResponse{
		status:     http.StatusConflict,
		causeLabel: "revision",
		message:    fmt.Sprintf("The revision %q of %q is not serving.", truncateForDisplay(string(v.chosenRevision())), v.fn.Name),
		remedy:     "Remove the header " + HeaderRevision + ", or name a revision that `perigee split " + v.fn.Name + "` shows.",
	}
}

// splitClient returns the text that identifies the client: the header or cookie that key names, or else its IPv4
// address or IPv6 /64. A request with neither, such as a call from another function, counts as a new client.
func (v *requestState) splitClient(key string) string {
	switch kind, name, _ := strings.Cut(key, ":"); kind {
	case "header":
		if value := v.clientRequest.Header.Get(name); value != "" {
			return value
		}
	case "cookie":
		if c, err := v.clientRequest.Cookie(name); err == nil && c.Value != "" {
			return c.Value
		}
	}
	if ip, err := netip.ParseAddr(v.meta.clientIP); err == nil {
		return conn.ClientOf(ip).Addr().String()
	}
	return v.meta.id
}

// onCandidate reports whether the request is assigned to the candidate of a traffic split.
func (v *requestState) onCandidate() bool { return v.split != nil && v.fn.Live.ID == v.split.Candidate }

// forward routes a request that the cache cannot answer.
func (v *requestState) forward(ctx context.Context) error {
	d := v.decide(stepCache + 1)
	return v.forwardAs(ctx, &d)
}

// forwardAs runs the function on a suitable node, and counts the outcome if the request takes part in a traffic split.
// Probes of ejected replicas do not count, because only the live revision sends them.
func (v *requestState) forwardAs(ctx context.Context, d *routingDecision) error {
	err := v.tryWithReplays(ctx, d)
	assignedBySplit := v.split != nil && !v.choseRevision
	if !assignedBySplit || v.probedEjected || v.isCandidateUnavailable(err) {
		return err
	}

	result := v.classify(err)
	failed := result.IsFailure() || (result == reqctx.Abandoned && v.outlastedTimeout())
	counts := failed || !result.ClientLeft()
	if count := v.proxy.cfg.CountSplit; counts && count != nil {
		count(v.split, v.splitClient(v.split.Key), v.onCandidate(), failed)
	}
	return err
}

// isCandidateUnavailable reports whether a request failed before it ran because no node would run the split's
// candidate. This happens while news of a rollback spreads. An overloaded candidate does not count as unavailable.
func (v *requestState) isCandidateUnavailable(err error) bool {
	if err == nil || !v.onCandidate() || v.lastOverload != nil {
		return false
	}
	if hop := (*perigee.HopError)(nil); errors.As(err, &hop) {
		return hop.Code == perigee.RefusedNotHere
	}
	return errors.As(err, new(*placementRefusalError))
}

// fallBackToLive reassigns a request to the live revision if the split's candidate was unavailable. It reports whether
// the caller should run the request again.
func (v *requestState) fallBackToLive() bool {
	body := v.body.state()
	if v.choseRevision || !v.isCandidateUnavailable(v.err) {
		return false
	}
	canRepeat := !v.response.headerWritten() && body != bodyTooLargeToReplay && body != bodyFailed
	if !canRepeat {
		return false
	}

	fn := v.view.Desired.Functions[v.fn.Name]
	v.setLiveFunction(v.view, fn)
	v.split, v.attempts, v.response.onHeader = nil, min(v.attempts, 1), nil
	v.response.discardHeaders()
	v.resetReceipt()
	return true
}

// invalidateCacheKey drops the cached responses for a URL. During a traffic split it drops those of both revisions,
// because they share their data.
func (v *requestState) invalidateCacheKey(k cache.Key, now time.Time) {
	store := v.proxy.responseCache.store
	store.Changed(k, now)
	if fn := v.view.Desired.Functions[k.Function]; fn != nil && fn.Split != nil {
		if k.Revision == fn.Live.ID {
			k.Revision = fn.Split.Candidate.ID
		} else {
			k.Revision = fn.Live.ID
		}
		store.Changed(k, now)
	}
}
