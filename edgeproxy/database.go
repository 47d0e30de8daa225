package edgeproxy

import (
	"context"
	"fmt"
	"net/http"
	"slices"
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
	v.jurisdiction = at.Within
	v.regionSteering = placement.Steer{Mode: placement.SteerForce, Place: string(at.Region)}
	v.mayRelaxSteering = true
	isOutside := at.Within != "" && !slices.Contains(v.view.Desired.Regions.Groups(at.Region), at.Within)
	if at.Region == "" || isOutside {
		v.relaxSteering()
	}
	return nil
}

// relaxSteering gives up a forced region in which no node can take the request. It never gives up a jurisdiction.
func (v *requestState) relaxSteering() {
	v.regionSteering.Mode, v.mayRelaxSteering = placement.SteerPrefer, false
	if v.jurisdiction != "" {
		v.regionSteering = placement.Steer{Mode: placement.SteerForce, Place: v.jurisdiction}
	}
}

// jurisdictionError explains that no node in the jurisdiction of the request's database can take the request.
func (v *requestState) jurisdictionError(r *placement.Refusal) errorResponse {
	pr := errorResponse{
		status:     http.StatusServiceUnavailable,
		causeLabel: "database",
		retryAfter: 5 * time.Second,
		message:    fmt.Sprintf("The request for %q must run in %s, the jurisdiction of its database, but no node there can serve it now.", v.fn.Name, v.jurisdiction),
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
