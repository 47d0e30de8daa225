package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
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

func (api *Startups) askAboutStartup(ctx context.Context, replica perigee.NodeID, fn *perigee.Function, measure bool) (s admin.Startup, err error) {
	path, timeout := "/startup/"+fn.Name, startupAskTimeout
	if measure {
		path, timeout = path+"?measure=1", warmMeasureTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if replica == api.ID() {
		return api.localStartup(ctx, fn, api.Claims(), measure)
	}
	b, err := peercall.Fetch(ctx, api.Control(replica), path)
	if err != nil {
		return s, fmt.Errorf("ask %s about the startup of %s: %w", replica, fn.Name, err)
	}
	return s, json.Unmarshal(b, &s)
}

// serveNodeStartup answers askAboutStartup.
func (api *Startups) serveNodeStartup(w http.ResponseWriter, r *http.Request) {
	var s admin.Startup
	if fn := api.View().Desired.Functions[r.PathValue("function")]; fn != nil {
		asker, _ := peercall.PeerOf(r) // MembersOnly has checked it
		var err error
		if s, err = api.localStartup(r.Context(), fn, asker, r.URL.Query().Has("measure")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	peercall.WriteJSON(w, http.StatusOK, s)
}

// localStartup describes the startup on this node. The advice names the paths of requests, so it stays in the residency.
func (api *Startups) localStartup(ctx context.Context, fn *perigee.Function, asker perigee.NodeClaims, measure bool) (s admin.Startup, err error) {
	s.Warning = api.Runtime.StartWarning(fn.Live.ID)
	if _, ok := placement.WithinResidency(fn.Policy().Residency, asker, api.View().Desired.Regions); ok {
		s.Advice, err = api.Runtime.WarmAdvice(ctx, fn.Live.ID, measure)
	}
	return s, err
}
