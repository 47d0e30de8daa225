package adminapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

const (
	maxStartupReplicas = 8               // the replicas that are asked about a startup
	startupAskTimeout  = time.Second     // a replica that does not answer must not delay `perigee show`
	warmMeasureTimeout = 2 * time.Minute // two startups and a few requests, on a busy node
)

// Startups reports why a function starts slowly.
type Startups struct {
	*Member

	Runtime *runtime.Runtime
}

// serveStartup asks several replicas, because each knows only the requests that it has served.
func (api *Startups) serveStartup(r *http.Request) (any, error) {
	v, name := api.View(), r.PathValue("function")
	fn := v.Desired.Functions[name]
	if fn == nil {
		return nil, fmt.Errorf("unknown function %q: `perigee ls` lists the deployed functions", name)
	}
	replicas := slices.DeleteFunc(slices.Clone(v.Observed.ByID()), func(p *perigee.Peer) bool {
		return p.ID != api.ID() && (p.Revisions[fn.Live.ID] != perigee.Warm || p.State != perigee.NodeAlive)
	})
	reports := make([]admin.Startup, min(len(replicas), maxStartupReplicas))
	var asked sync.WaitGroup
	for i := range reports {
		asked.Go(func() { reports[i], _ = api.askAboutStartup(r.Context(), replicas[i].ID, fn, false) }) // the others may answer
	}
	asked.Wait()
	var out admin.Startup
	for i, report := range reports {
		if out.Advice == "" && report.Advice != "" && r.URL.Query().Has("measure") {
			measured, err := api.askAboutStartup(r.Context(), replicas[i].ID, fn, true)
			if err != nil {
				return nil, err
			}
			report = measured
		}
		out.Warning, out.Advice = cmp.Or(out.Warning, report.Warning), cmp.Or(out.Advice, report.Advice)
	}
	return out, nil
}

var startupMethod = peercall.Method[url.Values, admin.Startup]{Route: "GET /startup/{function}"}

func (api *Startups) askAboutStartup(ctx context.Context, replica perigee.NodeID, fn *perigee.Function, measure bool) (s admin.Startup, err error) {
	query, timeout := url.Values{"function": {fn.Name}}, startupAskTimeout
	if measure {
		query.Set("measure", "1")
		timeout = warmMeasureTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if replica == api.ID() {
		return api.localStartup(ctx, fn, api.Claims(), measure)
	}
	s, err = startupMethod.Send(ctx, api.Control(replica), query)
	if err != nil {
		return s, fmt.Errorf("ask %s about the startup of %s: %w", replica, fn.Name, err)
	}
	return s, nil
}

// startupForPeer answers askAboutStartup.
func (api *Startups) startupForPeer(ctx context.Context, from perigee.NodeClaims, q url.Values) (s admin.Startup, err error) {
	if fn := api.View().Desired.Functions[q.Get("function")]; fn != nil {
		s, err = api.localStartup(ctx, fn, from, q.Has("measure"))
	}
	return s, peercall.WithStatus(http.StatusServiceUnavailable, err)
}

// localStartup describes the startup on this node. The advice names the paths of requests, so it stays in the residency.
func (api *Startups) localStartup(ctx context.Context, fn *perigee.Function, asker perigee.NodeClaims, measure bool) (s admin.Startup, err error) {
	s.Warning = api.Runtime.StartWarning(fn.Live.ID)
	if _, ok := placement.WithinResidency(fn.Policy().Residency, asker, api.View().Desired.Regions); ok {
		s.Advice, err = api.Runtime.WarmAdvice(ctx, fn.Live.ID, measure)
	}
	return s, err
}
