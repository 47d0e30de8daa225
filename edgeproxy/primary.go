package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// primaryWait is how long a request for a single instance waits for a failover.
	primaryWait         = 10 * time.Second
	primaryPollInterval = 20 * time.Millisecond
	// primaryRetryInterval is how soon a primary that has refused a request is asked again.
	primaryRetryInterval = 200 * time.Millisecond
)

// noPrimaryError says why the single instance of a function cannot be reached.
type noPrimaryError struct{ response errorResponse }

func (e *noPrimaryError) Error() string { return e.response.message }

// needsPrimary reports whether the function has isolation = "single", so that only its primary may serve the request.
// During a rollout, the revision on the primary decides.
func (v *requestState) needsPrimary() bool {
	claims := v.view.Desired.Primaries[v.fn.Name]
	fn := v.fn
	if v.rollout != nil && len(claims) > 0 && v.view.Observed.Nodes[claims[0].Node] != nil {
		if there := v.rollout.On(fn, v.view.Observed.Nodes[claims[0].Node]); there != nil && fn.Live.Manifest.Isolation != "single" {
			fn = there
		}
	}
	return fn.Live.Manifest.Isolation == "single"
}

// tryPrimary sends the request to the function's primary, and waits for a new one if that is safe.
func (v *requestState) tryPrimary(ctx context.Context) error {
	v.functionRouting = v.proxy.functionRouting.getOrCreate(v.fn, v.view.Desired.Functions)
	v.functionRouting.countRequest() // also adds to the retry budget

	var tried perigee.NodeID
	var triedAt time.Time
	var lost error
	for began := time.Now(); ; {
		// A new primary is tried at once, but the one that has just failed only after an interval.
		c, why := v.primaryCandidate()
		if why == "" && (c.Node != tried || time.Since(triedAt) >= primaryRetryInterval) {
			// The count stays above zero after a failure, so that a local run copies the request that an earlier hop may still
			// use.
			v.attempts, v.candidateStorage[0] = min(v.attempts, 1), c // waiting, not counting, limits the attempts
			_, err := v.tryFirstCandidate(ctx, v.candidateStorage[:1], time.Now())
			if err == nil && v.response.replaying.Load() {
				v.response.discardHeaders()
				return &replayError{errorResponse{
					status:     http.StatusBadGateway,
					causeLabel: "replay",
					remedy:     "Do not set the header " + headerReplay + ".",
					message:    fmt.Sprintf("The function %q asked for a replay, but it runs as a single instance.", v.fn.Name),
				}}
			}
			if err == nil {
				return nil
			}

			// rootCause blames the client or the timeout if either caused the failure. It also turns a node's silence into
			// errNodeLost if the request is not idempotent.
			err = v.rootCause(ctx, err)
			hop, refused := errors.AsType[*perigee.HopError](err)
			if refused && hop.Code == perigee.RefusedOverloaded {
				v.lastOverload = hop // the error response names the limit that was exceeded
				return err
			}
			if !mayRetry(failedAttempt{err, v.attempts, v.response.headerWritten(), reqctx.IsIdempotent(v.clientRequest), v.body.state()}) {
				return err
			}

			if errors.Is(err, errNodeLost) {
				lost = err // the function may have run, so report this rather than a later refusal
			}
			v.response.discardHeaders()
			v.resetReceipt()
			v.proxy.metrics.retries.Inc()
			tried, triedAt = c.Node, time.Now()
		}

		// A later View may name another primary. It may also delete the function or change its rules.
		backoff.Sleep(ctx, primaryPollInterval)
		view := v.proxy.cfg.View()
		fn := view.Desired.Functions[v.fn.Name]
		if ctx.Err() != nil && v.clientRequest.Context().Err() != nil {
			return errClientGone
		}

		// The function may have become private, or its residency may now forbid this gateway to see the request.
		mayStillServe := fn != nil && v.mayCall(&fn.Live.Manifest) && v.findExcludingResidencyRule(view) == ""
		if !mayStillServe || ctx.Err() != nil || time.Since(began) > primaryWait {
			if lost != nil {
				return lost
			}
			return v.noPrimary(why)
		}

		// The new revision may no longer be a single instance. setLiveFunction follows a rollout, but ignores a traffic
		// split.
		v.setLiveFunction(view, fn)
		if !v.needsPrimary() {
			return v.tryCandidates(ctx)
		}
	}
}

// primaryCandidate returns the primary, or why it cannot take the request.
func (v *requestState) primaryCandidate() (c placement.Candidate, why string) {
	claims := v.view.Desired.Primaries[v.fn.Name]
	if len(claims) == 0 {
		return c, "it has no primary"
	}

	p := v.view.Observed.Nodes[claims[0].Node]
	gone := p == nil || p.State == perigee.NodeDead || p.State == perigee.NodeLeft
	if gone || v.view.Desired.Revoked[p.ID] {
		return c, "its primary is down, and no other node has taken over"
	}
	if _, ok := placement.AllowedForAllCallers(v.fn.Policy(), p.NodeClaims, v.view.Desired.Regions); !ok {
		return c, "a hard rule excludes its primary, which has not moved yet"
	}

	return placement.Candidate{
		Node:   p.ID,
		Region: p.Region,
		Warm:   p.Revisions[v.revisionOn(p.ID)] == perigee.Warm,
		Reason: placement.ReasonOnlyAllowed,
	}, ""
}

func (v *requestState) noPrimary(why string) error {
	if why == "" {
		why = "its primary does not accept requests"
	}
	return &noPrimaryError{errorResponse{
		status:     http.StatusServiceUnavailable,
		causeLabel: "no-primary",
		message:    fmt.Sprintf("The function %q runs as a single instance, but %s.", v.fn.Name, why),
		remedy:     fmt.Sprintf("`perigee state ls %s` shows the primary and its replicas.", v.fn.Name),
	}}
}
