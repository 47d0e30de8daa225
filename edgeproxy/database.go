package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// This file runs a request where one of the databases of a declaration with many = true is. The manifest's route_by or a
// replay names the database.

// headerDatabase tells the function for which database the gateway has chosen its node.
const headerDatabase = "Perigee-Database"

// DatabaseLocation says where the requests for a database run. The zero value is that of a database that does not exist.
type DatabaseLocation struct {
	Region perigee.Region // where the database is served; "" if that is unknown
	Within string         // the group of regions that its jurisdiction confines the requests to; "" = none
}

// routedDatabase returns the database that the request's host or path names, or "".
func (v *requestState) routedDatabase() string {
	m := &v.fn.Live.Manifest
	if len(m.SQL) == 0 || v.isTrigger() {
		return ""
	}
	return manifest.RoutedDatabase(m, v.meta.subdomain, v.clientRequest.URL.Path)
}

// steerToDatabase directs the next attempts to the region of a database, and after that to its jurisdiction. A database that
// does not exist is no error, so that the function can create it or explain its absence.
func (v *requestState) steerToDatabase(ctx context.Context, database string) error {
	at, err := v.proxy.cfg.LocateDatabase(ctx, &v.fn.Live.Manifest, database)
	if err != nil { // the database may have a jurisdiction, so the request cannot run just anywhere
		return v.rootCause(ctx, &replayError{errorResponse{
			status:     http.StatusServiceUnavailable,
			causeLabel: "database",
			retryAfter: time.Second,
			message:    fmt.Sprintf("The function %q runs this request beside a database, which cannot be located now.", v.fn.Name),
			detail:     err.Error(),
			remedy:     "Try again in a moment. `perigee status` names the cause.",
		}})
	}

	// An absent database must end the replays. Without any, the function can still ask for one after it has created it.
	v.meta.located = at != DatabaseLocation{}
	if v.meta.located || v.meta.replayedFrom != "" {
		v.meta.database = database
	}
	if !v.meta.located {
		return nil
	}

	// The region is forced at first, because a node without the bundle would never get a request that only prefers it.
	v.meta.jurisdiction = at.Within
	v.regionSteering = placement.Steer{Mode: placement.SteerForce, Place: string(at.Region)}
	v.mayRelaxSteering = true
	if at.Region == "" || v.meta.excludes(at.Region, v.view) {
		v.relaxSteering()
	}
	return nil
}

// excludes reports whether a region is outside the jurisdiction of the request's database.
func (meta *requestMeta) excludes(region perigee.Region, view *perigee.View) bool {
	return !manifest.MayRelay(view, meta.jurisdiction, perigee.NodeClaims{Region: region})
}

// isOutsideJurisdiction reports whether this node may pass the request on, but must record none of its content.
func (v *requestState) isOutsideJurisdiction() bool {
	return v.meta.excludes(v.proxy.cfg.Region, v.view)
}

// observeForGateway records a forwarded request in place of a gateway that is outside its jurisdiction.
//
//go:noinline
func (p *Proxy) observeForGateway(w *hopResponseWriter, r *http.Request, m *hopMeta, fn *perigee.Function) {
	_, wasRefused := errors.AsType[*perigee.HopError](w.failure)
	if p.cfg.Observe == nil || wasRefused || w.asksForReplay || !m.excludes(m.entryRegion, p.cfg.View()) {
		return
	}

	v := &requestState{
		proxy:         p,
		view:          p.cfg.View(),
		fn:            fn,
		startedAt:     w.startedAt,
		clientRequest: r,
		host:          canonicalHost(r.Host),
		meta:          m.requestMeta,
		receipt:       Receipt{Region: p.cfg.Region, Node: p.cfg.Self, Revision: m.revision, Reason: string(placement.ReasonDatabase)},
		runLocation:   ranLocally,
		timing:        serverTiming{attemptStart: w.startedAt, local: w.timeline},
		response:      responseWriter{status: w.status, wireBytes: w.bodyBytes},
		err:           w.failure,
	}
	v.recordResult(w.result)
	elapsed := time.Since(w.startedAt)
	if w.upgraded {
		v.response.status, elapsed = http.StatusSwitchingProtocols, w.runTime
	}

	s := v.summary(elapsed)
	if s.Status == 0 { // it is the gateway that responds
		s.Status = v.errorResponse(v.err).status
	}
	s.Entry, s.EntryNode = m.entryRegion, m.entryNode
	p.cfg.Observe(s)
}

// relaxSteering gives up a forced region in which no node can take the request. It never gives up a jurisdiction.
func (v *requestState) relaxSteering() {
	v.regionSteering.Mode, v.mayRelaxSteering = placement.SteerPrefer, false
	if v.meta.jurisdiction != "" {
		v.regionSteering = placement.Steer{Mode: placement.SteerForce, Place: v.meta.jurisdiction}
	}
}

// jurisdictionError explains that no node in the jurisdiction of the request's database can take the request.
func (v *requestState) jurisdictionError(r *placement.Refusal) errorResponse {
	pr := errorResponse{
		status:     http.StatusServiceUnavailable,
		causeLabel: "database",
		retryAfter: 5 * time.Second,
		message:    fmt.Sprintf("The request for %q must run in %s, the jurisdiction of its database, but no node there can serve it now.", v.fn.Name, v.meta.jurisdiction),
		remedy:     "Try again later. `perigee explain route` with the URL shows the state of each node.",
	}
	if manifest.HasOneInstance(v.fn) {
		pr.remedy = "The function has only one instance. Give it one there too, with placement.warm."
	}
	if r.Cause == placement.CauseForceDenied {
		pr.responsibleRule = r.Rule
	}
	return pr
}
