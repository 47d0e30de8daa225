package node

import (
	"cmp"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
)

// serveStatus contacts other nodes only on request, because most commands begin by fetching the status.
func (n *Node) serveStatus(r *http.Request) (any, error) {
	if r.URL.Query().Get("cluster") != "" {
		return n.clusterStatus(r.Context(), callerKeyID(r)), nil
	}
	return n.judge(n.status(), callerKeyID(r)), nil
}

func (n *Node) status() admin.Status { return n.statusWith(n.localStateSurvey(n.View(), "")) }

// statusWith returns the status with the problems that this node sees by itself. Node.judge derives the verdict.
func (n *Node) statusWith(survey *stateSurvey) admin.Status {
	v := n.View()
	me := n.Claims()
	s := admin.Status{
		Node: me.ID, Region: me.Region, Cluster: v.Desired.Cluster, Epoch: n.membership.Epoch, Domain: v.Desired.Domain,
		Version: perigee.Version, Manifests: feature.Level, Functions: len(v.Desired.Functions),
		State: v.Desired.Digest, Disk: n.disk.Trouble(), Rotten: int(n.corruptFiles.Load()), Genesis: n.membership.GenesisDigest,
		Record: n.membership.GenesisRecord, Now: n.gossip.Now(),
	}
	if err := cmp.Or(n.checkReady(), n.upgrade.checkPredecessorNotified()); err != nil {
		s.Why = err.Error()
	}
	s.Ready, s.Records = s.Why == "", n.gossip.Usage()
	s.PID, s.Upgrade = os.Getpid(), n.upgrade.failureReason()
	s.Operators = n.gossip.Operators()
	members, warnings := n.gossip.Members(), n.warnings(v, survey, time.Now())
	s.Worries = messages(warnings)
	s.Problems = slices.Concat(
		regionProblems(v, members), warnings, stoppedNodeProblems(v, members), s.OwnProblems(), n.functionProblems(v), ingressProblems(v), n.ownDNSProblems(v), n.ejectionProblems(), n.issuerProblems(), fewStateNodesProblems(v),
		n.detourProblems(), survey.placementHints(),
	)
	s.FounderNames = n.founderNames()
	for _, p := range members {
		s.Nodes++
		if p.HasRole(perigee.RoleSigner) && control.Askable(p.Peer) == nil {
			s.Signers++
		}
		if p.State != perigee.NodeAlive {
			continue
		}
		s.Alive++
		if p.ID == me.ID || p.Digest == v.Desired.Digest {
			s.Agree++
		}
		if p.ID == me.ID {
			s.Addrs = slices.Insert(s.Addrs, 0, p.Addr.String())
		} else {
			s.Addrs = append(s.Addrs, p.Addr.String())
		}
	}
	return s
}

// founderNames returns the names of the keys that created or restored the cluster.
func (n *Node) founderNames() map[perigee.KeyID]string {
	names := map[perigee.KeyID]string{}
	epochs, _ := record.OpenGenesis(n.membership.GenesisRecord) // it was verified at startup
	for _, e := range epochs {
		key := record.KeyIDOf(e.Genesis.Operator)
		if name := n.gossip.KeyName(key); name != "" {
			names[key] = name
		}
	}
	return names
}

func (n *Node) nodeStatuses() []admin.NodeStatus {
	out, relays := []admin.NodeStatus{}, map[perigee.NodeID]perigee.NodeID{}
	for _, d := range n.meshLink.Detours() {
		relays[d.Peer] = d.Relay
	}
	for _, p := range n.gossip.Members() {
		s := admin.NodeStatus{Peer: *p.Peer, Self: p.ID == n.ID()}
		if control.Askable(p.Peer) != nil {
			s.Seen = p.Seen
		}
		if rtt, ok := n.meshLink.RTT(p.ID); ok {
			s.RTT = perigee.Duration(rtt)
		}
		if !s.Self {
			s.Over, s.Relay = n.meshLink.TransportTo(p.ID), relays[p.ID]
		}
		out = append(out, s)
	}
	return out
}

// functionStatuses lists the functions. A brief list has no placement verdicts.
func (n *Node) functionStatuses(r *http.Request) []admin.FunctionStatus {
	v, may := n.View(), n.functionAccessCheck(r)
	plans := n.plans.At(v)
	plan := plans.Explain
	if r.URL.Query().Has("brief") {
		plan = plans.Plan
	}
	out := []admin.FunctionStatus{}
	for _, fn := range v.Desired.Functions {
		out = append(out, n.functionStatus(v, fn, plan(fn), may(fn.Name) == nil))
	}
	slices.SortFunc(out, func(a, b admin.FunctionStatus) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

func (n *Node) serveFunction(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	v := n.View()
	fn := v.Desired.Functions[name]
	if fn == nil {
		control.WriteJSON(w, http.StatusNotFound, admin.APIError{
			Error: "no function " + name, Heads: n.gossip.Heads(name), Past: n.gossip.Past(name),
		})
		return
	}
	plans := n.plans.At(v)
	s := n.functionStatus(v, fn, plans.Explain(fn), n.functionAccessCheck(r)(name) == nil)
	s.Calls, s.Offers = plans.WithProfiles(n.plans.Profile).Demand(v, fn)
	s.Revisions = n.revisionStatus(v, fn)
	control.WriteJSON(w, http.StatusOK, s)
}

func (n *Node) revisionStatus(v *perigee.View, fn *perigee.Function) []admin.RevisionStatus {
	out := []admin.RevisionStatus{}
	rollouts, plan := placement.NewRollouts(v), n.plans.At(v).Plan(fn)
	for _, id := range fn.History {
		rev, record, ok := n.gossip.RevisionByID(fn.Name, id)
		if !ok {
			continue
		}
		s := admin.RevisionStatus{
			ID: id, Record: record, Author: rev.Author, AuthorName: n.gossip.KeyName(rev.Author), Created: rev.Created, Placement: rev.Manifest.Placement,
			Commit: rev.Commit, Message: rev.Message, State: revisionState(fn, rev), Nodes: []perigee.NodeID{},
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

// functionStatus describes a function. Only a caller with the function in its scope gets the request counts of a split.
func (n *Node) functionStatus(v *perigee.View, fn *perigee.Function, plan placement.Plan, inScope bool) admin.FunctionStatus {
	s := admin.FunctionStatus{
		Function: fn, Heads: n.gossip.Heads(fn.Name), Past: n.gossip.Past(fn.Name), Holders: []admin.Holder{}, OutOfScope: !inScope,
		Plan: plan, Rollout: n.rollouts.Of(v, fn), SplitStatus: n.rollouts.SplitOf(v, fn),
	}
	if s.SplitStatus != nil && !inScope {
		s.SplitStatus = s.SplitStatus.WithoutCounts()
	}
	for _, p := range v.Observed.ByID() {
		h := admin.Holder{
			Node: p.ID, Region: p.Region, Groups: v.Desired.Regions.Groups(p.Region), State: p.State,
			Warmth: p.Revisions[fn.Live.ID], Wanted: worker.Wanted(plan, p.ID), Trial: p.Trials[fn.Live.ID],
		}
		h.Planned = h.Wanted > perigee.Absent
		if h.Planned || h.Warmth > perigee.Absent {
			s.Holders = append(s.Holders, h)
		}
	}
	for _, r := range fn.Routes(v.Desired.Domain) {
		s.URLs = append(s.URLs, "https://"+r.Host+r.Path)
	}
	return s
}

func (n *Node) tokenStatuses() []admin.TokenStatus {
	out := []admin.TokenStatus{}
	for _, t := range n.gossip.Tokens() {
		s := admin.TokenStatus{
			ID: record.KeyIDOf(t.Token.Public), Kind: t.Token.Kind, Region: t.Token.Region, Signer: t.Token.Signer,
			Roles: t.Token.Roles, Expires: t.Token.ExpiresAt(), Revoked: t.Revoked || t.Former && t.Redeemed == nil,
			Scope: t.Token.Scope,
		}
		if t.Redeemed == nil {
			s.Name = n.gossip.KeyName(s.ID)
		} else {
			s.Redeemed = string(t.Redeemed.Node)
			if s.Redeemed == "" {
				key := record.KeyIDOf(t.Redeemed.Public)
				_, good := n.gossip.Person(key)
				s.Redeemed, s.KeyRevoked, s.Name = string(key), !good, n.gossip.KeyName(key)
			}
		}
		out = append(out, s)
	}
	slices.SortStableFunc(out, func(a, b admin.TokenStatus) int { return a.Expires.Compare(b.Expires) })
	return out
}

// secretStatus lists the secrets of a function by name.
func (n *Node) secretStatus(function string) []admin.SecretStatus {
	out := []admin.SecretStatus{}
	d := n.View().Desired
	users := d.SecretUsers(function)
	for _, e := range d.Secrets[function] {
		needs := func(rev *perigee.Revision) bool {
			_, chosen := d.SecretFor(&rev.Manifest, e.Name)
			return chosen == e && slices.Contains(rev.Manifest.SecretNames(), e.Name)
		}
		s := admin.SecretStatus{Secret: *e, Sealed: []perigee.NodeID{}, Used: slices.ContainsFunc(users, func(fn *perigee.Function) bool {
			return needs(fn.Live) || fn.Split != nil && needs(fn.Split.Candidate)
		})}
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
