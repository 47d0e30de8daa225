package adminapi

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/logs"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// Functions describes functions, with their revisions, secrets and logs.
type Functions struct {
	*Member

	Rollouts *worker.Rollouts
	Plans    *worker.Plans
	Logs     *logs.Logs
}

// functionStatuses lists the functions. A brief list has no placement verdicts.
func (api *Functions) functionStatuses(r *http.Request) []admin.FunctionStatus {
	v, may := api.View(), api.Access.ForRequest(r)
	plans := api.Plans.At(v)
	plan := plans.Explain
	if r.URL.Query().Has("brief") {
		plan = plans.Plan
	}
	out := []admin.FunctionStatus{}
	for _, fn := range v.Desired.Functions {
		out = append(out, api.functionStatus(v, fn, plan(fn), may(fn.Name) == nil))
	}
	slices.SortFunc(out, func(a, b admin.FunctionStatus) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

func (api *Functions) serveFunction(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	v := api.View()
	fn := v.Desired.Functions[name]
	if fn == nil {
		peercall.WriteJSON(w, http.StatusNotFound, admin.APIError{
			Error: "no function " + name,
			Heads: api.Gossip.Heads(name),
			Past:  api.Gossip.Past(name),
		})
		return
	}
	plans := api.Plans.At(v)
	s := api.functionStatus(v, fn, plans.Explain(fn), api.Access.ForRequest(r)(name) == nil)
	s.Calls, s.Offers = plans.WithProfiles(api.Plans.Profile).Demand(v, fn)
	s.NoAdvanceReplica = whyNoAdvanceReplica(plans, fn, s.Plan.Verdicts)
	s.Revisions = api.revisionStatus(v, fn)
	peercall.WriteJSON(w, http.StatusOK, s)
}

// whyNoAdvanceReplica explains why a region with an eligible node has no loaded replica. It returns "" if all have one.
func whyNoAdvanceReplica(plans *placement.Fleet, fn *perigee.Function, verdicts []placement.Verdict) string {
	covered := map[perigee.Region]bool{}
	for _, v := range verdicts {
		covered[v.Region] = covered[v.Region] || v.Warm || v.InAdvance
	}

	why := placement.WhyNoAdvanceReplica(fn)
	var pending []string
	for _, v := range verdicts {
		isEligible := v.Chosen || v.Reason == placement.ReasonNotNeeded || v.Reason == placement.ReasonOverMax
		switch {
		case covered[v.Region] || !isEligible:
		case why != "":
			return why
		case plans.AdvanceReplica(fn, v.Region) == v.Node:
			pending = append(pending, string(v.Node))
		}
	}
	if len(pending) == 0 {
		return ""
	}
	return "the load on " + strings.Join(pending, ", ") + " waits for the end of the rollout, and for spare memory and disk space"
}

func (api *Functions) revisionStatus(v *perigee.View, fn *perigee.Function) []admin.RevisionStatus {
	out := []admin.RevisionStatus{}
	rollouts, plan := placement.NewRollouts(v), api.Plans.At(v).Plan(fn)
	for _, id := range fn.History {
		rev, record, ok := api.Gossip.RevisionByID(fn.Name, id)
		if !ok {
			continue
		}
		s := admin.RevisionStatus{
			ID:         id,
			Record:     record,
			Author:     rev.Author,
			AuthorName: api.Gossip.KeyName(rev.Author),
			Created:    rev.Created,
			Placement:  rev.Manifest.Placement,
			Commit:     rev.Commit,
			Message:    rev.Message,
			State:      revisionState(fn, rev),
			Nodes:      []perigee.NodeID{},
		}
		promoted := &perigee.Function{Name: fn.Name, Live: rev, Placement: fn.Policy()}
		if r := rollouts.Of(promoted, plan, ""); r != nil && r.Stage == placement.StageStopped {
			s.Failed = r.Failed
		}
		for _, p := range v.Observed.ByID() {
			if p.Revisions[id] >= perigee.Held && (p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect) {
				s.Nodes = append(s.Nodes, p.ID)
			}
		}
		if s.State == admin.RevisionOld && len(s.Nodes) > 0 {
			s.Manifest = &rev.Manifest
		}
		out = append(out, s)
	}
	return out
}

func revisionState(fn *perigee.Function, rev *perigee.Revision) string {
	switch {
	case rev.ID == fn.Live.ID:
		return admin.RevisionLive
	case fn.Split != nil && rev.ID == fn.Split.Candidate.ID:
		return admin.RevisionCandidate
	case slices.ContainsFunc(fn.Conflicts, func(c perigee.Conflict) bool { return c.Revision == rev.ID }):
		return admin.RevisionConflict
	case slices.Contains(fn.Kept, rev):
		return admin.RevisionKept
	}
	return admin.RevisionOld
}

// withCellLeaders marks the verdicts of the nodes that lead a function's further cells.
func withCellLeaders(v *perigee.View, function string, plan placement.Plan) placement.Plan {
	primaryClaims := v.Desired.Primaries[function]
	if len(primaryClaims) == 0 || primaryClaims[0].Cells == nil {
		return plan
	}
	leaders := map[perigee.NodeID]bool{}
	for _, cell := range primaryClaims[0].Cells.Ready() {
		if claims := v.Desired.CellPrimaries[perigee.CellKey{Function: function, Cell: cell.Number}]; len(claims) > 0 {
			leaders[claims[0].Node] = true
		}
	}
	plan.Verdicts = slices.Clone(plan.Verdicts)
	for i, verdict := range plan.Verdicts {
		plan.Verdicts[i].LeadsCell = leaders[verdict.Node]
	}
	return plan
}

// functionStatus describes a function. Only a caller with the function in its scope gets the request counts of a split.
func (api *Functions) functionStatus(v *perigee.View, fn *perigee.Function, plan placement.Plan, inScope bool) admin.FunctionStatus {
	s := admin.FunctionStatus{
		Function:     fn,
		Heads:        api.Gossip.Heads(fn.Name),
		Past:         api.Gossip.Past(fn.Name),
		Replicas:     []admin.Replica{},
		OutOfScope:   !inScope,
		Plan:         withCellLeaders(v, fn.Name, plan),
		Rollout:      api.Rollouts.Of(v, fn),
		SplitStatus:  api.Rollouts.SplitOf(v, fn),
		LogRelay:     logRelay(v, fn.Name),
		RulesChanged: v.RuleChanges.Has(fn.Name),
	}
	if s.SplitStatus != nil && !inScope {
		s.SplitStatus = s.SplitStatus.WithoutCounts()
	}
	for i, verdict := range s.Plan.Verdicts {
		s.Plan.Verdicts[i].InAdvance = api.Plans.LoadedInAdvance(v, fn, verdict.Region) == verdict.Node
	}
	for _, p := range v.Observed.ByID() {
		h := admin.Replica{
			Node:    p.ID,
			Region:  p.Region,
			Groups:  v.Desired.Regions.Groups(p.Region),
			State:   p.State,
			Warmth:  p.Revisions[fn.Live.ID],
			Wanted:  worker.Wanted(plan, p.ID),
			Canary:  p.Canaries[fn.Live.ID],
			Stopped: p.Stopped[fn.Live.ID] > 0,
		}
		h.Planned = h.Wanted > perigee.Absent
		if h.Planned || h.Warmth > perigee.Absent {
			s.Replicas = append(s.Replicas, h)
		}
	}
	for _, r := range fn.Routes(v.Desired.Domain) {
		s.URLs = append(s.URLs, "https://"+r.Host+r.Path)
	}
	return s
}

// secretStatus lists the secrets of a function by name.
func (api *Functions) secretStatus(function string) []admin.SecretStatus {
	out := []admin.SecretStatus{}
	d := api.View().Desired
	users := d.SecretUsers(function)
	for _, e := range d.Secrets[function] {
		needs := func(rev *perigee.Revision) bool {
			_, chosen := d.SecretFor(&rev.Manifest, e.Name)
			return chosen == e && slices.Contains(rev.Manifest.SecretNames(), e.Name)
		}
		s := admin.SecretStatus{
			Secret: *e,
			Sealed: []perigee.NodeID{},
			Used: slices.ContainsFunc(users, func(fn *perigee.Function) bool {
				return needs(fn.Live) || (fn.Split != nil && needs(fn.Split.Candidate))
			}),
		}
		if env, err := identity.ParseEnvelope(e.Sealed); err == nil {
			for _, w := range env.Keys {
				s.Sealed = append(s.Sealed, w.Node)
			}
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b admin.SecretStatus) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// serveLogs handles GET /v1/functions/{function}/logs.
func (api *Functions) serveLogs(w http.ResponseWriter, r *http.Request) {
	q, err := logs.ParseQuery(r)
	switch {
	case err != nil:
		WriteError(w, http.StatusBadRequest, err)
		return
	case api.View().Desired.Functions[q.Function] == nil:
		WriteError(w, http.StatusNotFound, fmt.Errorf("no function %q: `perigee ls` lists all functions", q.Function))
		return
	case q.Node != "" && api.View().Observed.Nodes[q.Node] == nil:
		WriteError(w, http.StatusNotFound, fmt.Errorf("there is no node %q: `perigee node ls` lists them", q.Node))
		return
	}
	if err := api.Access.ForRequest(r)(q.Function); err != nil {
		WriteError(w, httpStatusForError(err), err)
		return
	}
	if err := api.Access.CheckResidency(q.Function); err != nil {
		WriteError(w, http.StatusForbidden, err)
		return
	}
	api.Logs.Serve(w, r, q)
}

// logRelay returns admin.FunctionStatus.LogRelay.
func logRelay(v *perigee.View, function string) (relay perigee.NodeID) {
	self := v.Observed.Nodes[v.Observed.Self]
	for _, c := range group.Cells(v, function) {
		within, leader := c.Key.Jurisdiction().Group(), v.Observed.Nodes[c.Leader]
		switch {
		case within == "":
		case self != nil && manifest.MayRelay(v, within, self.NodeClaims):
			return ""
		case leader != nil && leader.State == perigee.NodeAlive:
			relay = cmp.Or(relay, leader.ID)
		}
	}
	return relay
}
