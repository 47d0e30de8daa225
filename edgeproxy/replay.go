package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// headerReplay is the response header with which a function has the request run again somewhere else. Its value is
	// "primary", "region=NAME" or "database=DECLARATION/NAME". Only a guest can set it: the gateway strips it from requests,
	// and package egress from the responses of origins.
	headerReplay = "Perigee-Replay"
	// headerReplayedFrom tells the function in which region the replay was asked for.
	headerReplayedFrom = "Perigee-Replayed-From"

	maxReplays = 2 // enough for a region that in turn sends the request to the primary
)

// errReplay ends an attempt whose response asked for a replay.
var errReplay = errors.New("the function asked for a replay")

// replayError says why a request cannot run where its function wants it to.
type replayError struct{ response errorResponse }

func (e *replayError) Error() string { return e.response.messageForAuthor() }

func (v *requestState) mayRememberReplays() bool {
	return v.regionSteering == (placement.Steer{}) && v.rollout == nil && !v.isTrigger()
}

func (v *requestState) rememberedReplays() *replayCache {
	return &v.proxy.functionRouting.getOrCreate(v.fn, v.view.Desired.Functions).replays
}

// tryWithReplays sends the request as decided, and again where the function asks for it.
func (v *requestState) tryWithReplays(ctx context.Context, d *routingDecision) (err error) {
	mayRemember := v.mayRememberReplays()
	switch d.step {
	case stepSingleInstance:
		return v.tryPrimary(ctx)
	case stepDatabase:
		mayRemember = false // this step comes before stepKnownReplay
		if err := v.steerToDatabase(ctx, d.database); err != nil {
			return err
		}
		err = v.tryCandidates(ctx)
	case stepKnownReplay:
		err = v.tryRememberedReplay(ctx, v.rememberedReplays(), d.replay)
	default:
		err = v.tryCandidates(ctx)
	}
	if err != errReplay {
		return err
	}
	return v.followReplays(ctx, mayRemember)
}

// followReplays runs a request again for as long as the function asks for a replay. See serveClient for why it is not inlined.
//
//go:noinline
func (v *requestState) followReplays(ctx context.Context, mayRemember bool) error {
	err := errReplay
	for replays := 0; err == errReplay; replays++ {
		target, ruleText := strings.Join(v.response.Header()[headerReplay], ", "), strings.Join(v.response.Header()[headerReplayCache], ", ")
		// Only the decision of a first run says where requests belong that arrive at this gateway.
		isFirstRun := v.meta.replayedFrom == "" && v.receipt.Revision == v.fn.Live.ID
		v.meta.replayedFrom, v.attempts = v.receipt.Region, 1
		v.response.discardHeaders()
		v.resetReceipt()

		if err = v.steerReplay(ctx, target, replays); err != nil {
			return err
		}
		rule, ruleErr := v.checkReplayRule(ruleText)
		if ruleErr != nil {
			return ruleErr
		}

		err = v.tryCandidates(ctx)
		wantsRemembering := rule != nil && mayRemember && isFirstRun
		if wantsRemembering && err == nil && v.response.status < http.StatusInternalServerError {
			now := time.Now()
			v.rememberedReplays().remember(rememberedReplay{
				key:     v.replayKeyFor(rule.pattern, rule.selector),
				target:  strings.Clone(target),
				from:    v.meta.replayedFrom,
				expires: now.Add(rule.maxAge),
			}, rule.selector, now)
		}
		namesRegion := v.regionSteering.Mode == placement.SteerForce && v.meta.jurisdiction == ""
		if refusal, ok := errors.AsType[*placementRefusalError](err); ok && namesRegion {
			return v.replayRefused(refusal.Refusal)
		}
	}
	return err
}

// tryRememberedReplay sends the request where the function has sent similar ones, and forgets that target unless it works.
// If no node there takes the request, it is routed as usual, so that the function decides again, unless that would
// take it out of a jurisdiction.
func (v *requestState) tryRememberedReplay(ctx context.Context, remembered *replayCache, known rememberedReplay) error {
	v.meta.replayedFrom = known.from
	err := v.steerReplay(ctx, known.target, 0)
	if err == nil {
		err = v.tryCandidates(ctx)
	}

	worked := err == nil && v.response.status < http.StatusInternalServerError
	if worked || errors.Is(err, errClientGone) || v.body.err() != nil { // a client's failure says nothing about the target
		return err
	}

	remembered.forget(known.key)
	if _, refused := errors.AsType[*placementRefusalError](err); !refused || v.meta.jurisdiction != "" {
		return err
	}
	v.meta.replayedFrom, v.meta.database, v.meta.located = "", "", false
	v.regionSteering, v.mayRelaxSteering, v.attempts = placement.Steer{}, false, min(v.attempts, 1)
	return v.tryCandidates(ctx)
}

// checkReplayRule parses the value of headerReplayCache. The rule is nil if there is none, or if it does not apply to a path
// with dot segments.
func (v *requestState) checkReplayRule(text string) (*replayRule, error) {
	if text == "" {
		return nil, nil
	}
	rule, err := parseReplayRule(text)
	if err == nil {
		path := v.clientRequest.URL.EscapedPath()
		patterns := replayPatterns(path)
		switch {
		case slices.Contains(patterns, rule.pattern):
			return &rule, nil
		case len(patterns) == 1:
			return nil, nil
		}
		err = fmt.Errorf("%q does not cover the request's path %q", truncateForDisplay(rule.pattern), truncateForDisplay(path))
	}
	return nil, &replayError{errorResponse{
		status:     http.StatusBadGateway,
		causeLabel: "replay",
		message:    fmt.Sprintf("The function %q asked for a replay, but its header %s is invalid.", v.fn.Name, headerReplayCache),
		detail:     err.Error(),
		remedy:     `Use a value such as "/orders/*; max-age=60".`,
	}}
}

// steerReplay directs the next attempt to the target of a replay, after earlier replays of the same request.
func (v *requestState) steerReplay(ctx context.Context, target string, earlier int) error {
	refuse := func(status int, why, remedy string) error {
		return &replayError{errorResponse{
			status:     status,
			causeLabel: "replay",
			remedy:     remedy,
			message:    fmt.Sprintf("The function %q asked for a replay, but %s.", v.fn.Name, why),
		}}
	}

	database, isDatabase := strings.CutPrefix(target, "database=")
	if earlier == maxReplays {
		return refuse(http.StatusLoopDetected, fmt.Sprintf("the request was already replayed %d times", maxReplays), "Handle a request that has the header "+headerReplayedFrom+".")
	}
	if v.body.state() == bodyTooLargeToReplay {
		remedy := "Send a smaller body, or let the function handle large ones where they arrive."
		if isDatabase {
			remedy = "Send it to a host or path that names the database, and set route_by in the database's table of perigee.toml."
		}
		return refuse(http.StatusRequestEntityTooLarge, fmt.Sprintf("more than %d KiB of the request body were already sent to it", maxReplayBufferBytes>>10), remedy)
	}

	if isDatabase {
		declaration, name, _ := strings.Cut(database, "/")
		if !v.fn.Live.Manifest.SQL[declaration].Many || perigee.CheckTenantName(name) != nil {
			return refuse(http.StatusBadGateway, "its header "+headerReplay+" names none of its databases", `Use "database=tenants/acme", where [sql.tenants] has many = true.`)
		}
		return v.steerToDatabase(ctx, strings.Clone(database))
	}
	if v.meta.jurisdiction != "" {
		return refuse(http.StatusBadGateway, "the request must stay in the jurisdiction of its database", "Ask for no other replay of this request.")
	}

	v.meta.database, v.meta.located = "", false
	target, v.mayRelaxSteering = strings.ToLower(target), false
	if place, ok := strings.CutPrefix(target, "region="); ok && perigee.CheckLabel(place) == nil {
		v.regionSteering = placement.Steer{Mode: placement.SteerForce, Place: place}
		return nil
	}
	if target != "primary" {
		return refuse(http.StatusBadGateway, "its header "+headerReplay+" is invalid", `Set it to "primary", "region=NAME" or "database=DECLARATION/NAME".`)
	}
	if !v.fn.Live.Manifest.KeepsState() {
		return refuse(http.StatusBadGateway, "it has no primary", `Declare a bucket, or use "region=NAME".`)
	}

	// State is reachable from every allowed node, so the primary's region is only a preference. That keeps the function
	// serving during a failover.
	v.regionSteering = placement.Steer{}
	for _, claim := range v.view.Desired.Primaries[v.fn.Name] { // the claims to be the primary, winner first
		if p := v.view.Observed.Nodes[claim.Node]; p != nil && !v.view.Desired.Revoked[claim.Node] {
			v.regionSteering = placement.Steer{Mode: placement.SteerPrefer, Place: string(p.Region)}
			if p.State == perigee.NodeAlive && p.Revisions[v.revisionOn(p.ID)] == perigee.Absent {
				// A preference ranks nodes without the bundle last, so the primary's node would never fetch it.
				// The forced region turns back into a preference if no node there can take the request.
				v.regionSteering.Mode, v.mayRelaxSteering = placement.SteerForce, true
			}
			break
		}
	}
	return nil
}

// replayRefused explains that no node in the region of a replay can take the request.
func (v *requestState) replayRefused(r *placement.Refusal) error {
	pr := errorResponseForRefusal(r, v.fn)
	why := "no node there can serve the request now"
	switch r.Cause {
	case placement.CauseForceDenied:
		pr.status, why, pr.remedy = http.StatusBadGateway, "a hard rule excludes that location", "Name a location that the placement allows."
	case placement.CauseForceUnknown:
		pr.status, why, pr.remedy = http.StatusBadGateway, "there is no such location", "`perigee region ls` lists the regions."
	}
	if r.Cause != placement.CauseForceDenied {
		pr.responsibleRule = ""
	}
	pr.message = fmt.Sprintf("The function %q asked for a replay in another location, but %s.", v.fn.Name, why)
	pr.detail, pr.causeLabel = "region="+v.regionSteering.Place, "replay"
	return &replayError{pr}
}
