package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

// suspectTimeout replaces control.AskTime for a node that has missed its heartbeats, so that commands stay fast after a crash.
const suspectTimeout = time.Second

// stateSurvey combines the nodes' reports about their replicas. The cluster's records name only the primary and one
// other replica, and a single node cannot tell a lost majority from an election. Its methods do no I/O.
type stateSurvey struct {
	view    *perigee.View
	reports map[perigee.NodeID]state.Report
	silent  map[perigee.NodeID]bool // asked without a response; nodes in neither map are judged by gossip
}

// localStateSurvey returns a survey with only this node's report.
func (n *Node) localStateSurvey(v *perigee.View, function string) *stateSurvey {
	return &stateSurvey{view: v, reports: map[perigee.NodeID]state.Report{n.ID(): n.state.Report(function)}, silent: map[perigee.NodeID]bool{}}
}

// surveyState asks every running node about a function's state, or about all state if function is "".
func (n *Node) surveyState(ctx context.Context, function string) *stateSurvey {
	s := n.localStateSurvey(n.View(), function)
	if len(s.view.Desired.Homes) == 0 {
		return s
	}
	var mu sync.Mutex // guards s
	// AskAll fails only for an unknown node name, and none is given.
	_ = control.AskAll(ctx, n.gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if p.ID == n.ID() || state.RunsEarlierRelease(s.view, p.ID) {
			return nil
		}
		ctx, cancel := limitIfSuspect(ctx, p)
		defer cancel()
		report, err := n.stateReport(ctx, p.ID, function)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			s.reports[p.ID] = report
		}
		return err
	}, func(p *perigee.Peer, _ error) {
		mu.Lock()
		defer mu.Unlock()
		s.silent[p.ID] = p.ID != n.ID()
	})
	n.recheckRivals(ctx, s, function)
	return s
}

func limitIfSuspect(ctx context.Context, p *perigee.Peer) (context.Context, context.CancelFunc) {
	if p.State == perigee.NodeSuspect {
		return context.WithTimeout(ctx, suspectTimeout)
	}
	return ctx, func() {}
}

func (n *Node) stateReport(ctx context.Context, id perigee.NodeID, function string) (report state.Report, err error) {
	if id == n.ID() {
		return n.state.Report(function), nil
	}
	b, err := control.Fetch(ctx, n.meshLink.Control(id), "/state/report?function="+url.QueryEscape(function))
	if err != nil {
		return report, err
	}
	return report, json.Unmarshal(b, &report)
}

func (s *stateSurvey) isUp(id perigee.NodeID) bool { return isNodeUp(s.view, id) && !s.silent[id] }

// isSlow reports whether a node did not respond although gossip has not declared it dead. It may only be overloaded, so
// its silence is no reason to give up its writes.
func (s *stateSurvey) isSlow(id perigee.NodeID) bool { return s.silent[id] && isNodeUp(s.view, id) }

// slowVoter returns a slow node that might be the primary or complete a majority, or "". r may be nil.
func (s *stateSurvey) slowVoter(h *perigee.Home, r *state.Replication) perigee.NodeID {
	if s.isSlow(h.Node) {
		return h.Node
	}
	if r != nil {
		for _, c := range r.Replicas {
			if c.Voter && s.isSlow(c.Node) {
				return c.Node
			}
		}
	}
	return ""
}

func (s *stateSurvey) replicaOn(id perigee.NodeID, function string) state.LocalReplica {
	return s.reports[id].Functions[function]
}

// canVote reports whether a node is up and, as far as is known, has a working copy.
func (s *stateSurvey) canVote(id perigee.NodeID, function string) bool {
	_, reported := s.reports[id]
	r := s.replicaOn(id, function)
	return s.isUp(id) && (!reported || r.HasCopy() && !r.Faulty && !r.Outdated && !r.Abstains)
}

// copies returns the running nodes that have a copy. Intact copies come first, and among them the most recent.
func (s *stateSurvey) copies(function string) (ids []perigee.NodeID) {
	for id := range s.reports {
		if s.isUp(id) && s.replicaOn(id, function).HasCopy() {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(i, j perigee.NodeID) int {
		a, b := s.replicaOn(i, function), s.replicaOn(j, function)
		switch {
		case a.Damaged && !b.Damaged, a.Damaged == b.Damaged && a.Outdated && !b.Outdated:
			return 1
		case b.Damaged && !a.Damaged, a.Damaged == b.Damaged && b.Outdated && !a.Outdated:
			return -1
		}
		return cmp.Or(cmp.Compare(b.Group, a.Group), cmp.Compare(b.Applied, a.Applied), b.Confirmed.Compare(a.Confirmed), cmp.Compare(i, j))
	})
	return ids
}

// intactCopy returns the running node with the most recent undamaged copy, or "".
func (s *stateSurvey) intactCopy(function string) perigee.NodeID {
	if ids := s.copies(function); len(ids) > 0 && !s.replicaOn(ids[0], function).Damaged {
		return ids[0]
	}
	return ""
}

// lost reports whether a function's state has no intact copy left. If the primary is running, only it can accept a
// replacement, and it is returned too.
func (s *stateSurvey) lost(function string) (lost bool, primary perigee.NodeID) {
	h, _ := state.Home(s.view, function)
	switch {
	case h == nil || s.intactCopy(function) != "":
		return false, ""
	case s.replicaOn(h.Node, function).Lost:
		return true, h.Node
	}
	return state.Lost(s.view, function), ""
}

// replication describes a function's replicas, or returns nil if no running node knows them. Primary is "" if there is
// no working primary.
func (s *stateSurvey) replication(function string) *state.Replication {
	var r *state.Replication
	var newest state.LocalReplica
	copies := s.copies(function)
	for _, id := range copies { // a deposed primary may not have noticed yet
		if c := s.replicaOn(id, function); c.Replication != nil && cmp.Or(cmp.Compare(c.Group, newest.Group), cmp.Compare(c.Term, newest.Term)) > 0 {
			r, newest = new(*c.Replication), c
		}
	}
	switch {
	case r != nil:
	case len(copies) > 0:
		r = s.replicationSeenBy(copies[0], function)
	default:
		if r = state.LegacyReplication(s.view, function); r == nil {
			return nil
		}
	}
	r.Replicas = slices.Clone(r.Replicas)
	for i, c := range r.Replicas {
		r.Replicas[i].Current = c.Current && s.isUp(c.Node)
	}
	if up, voters := s.countVoters(r, function); !s.isUp(r.Primary) || voters > 1 && up <= voters/2 {
		r.Primary, r.WriteLatency, r.Warning = "", 0, ""
	}
	return r
}

// replicationSeenBy describes a group whose primary did not report.
func (s *stateSurvey) replicationSeenBy(id perigee.NodeID, function string) *state.Replication {
	c := s.replicaOn(id, function)
	r := &state.Replication{Guarantee: state.GuaranteeSingle}
	if _, reported := s.reports[c.Leader]; !reported { // otherwise that node has said that it is not the primary
		r.Primary = c.Leader
	}
	for _, m := range c.Members {
		m.Current, m.Confirmed = s.canVote(m.Node, function), s.replicaOn(m.Node, function).Confirmed
		r.Replicas = append(r.Replicas, m)
	}
	switch _, voters := s.countVoters(r, function); {
	case voters > 1:
		r.Guarantee = state.GuaranteeMajority
	case len(r.Replicas) > 1 && c.Async:
		r.Guarantee = state.GuaranteeAsync
	case len(r.Replicas) > 1:
		r.Guarantee = state.GuaranteeStandby
	}
	return r
}

func (s *stateSurvey) countVoters(r *state.Replication, function string) (up, all int) {
	for _, c := range r.Replicas {
		if !c.Voter {
			continue
		}
		if all++; s.canVote(c.Node, function) {
			up++
		}
	}
	return up, all
}

// home describes a function that has state, with its problems and their remedies.
func (s *stateSurvey) home(function string) admin.StateHome {
	h, homeErr := state.Home(s.view, function)
	out := admin.StateHome{Home: *h, Replication: s.replication(function), ReadReplicas: s.readReplicas(function)}
	r := out.Replication
	switch {
	case homeErr != nil && !s.view.Desired.Revoked[h.Node] && s.isUp(h.Node): // the placement no longer allows the primary
		out.Trouble = homeErr.Error()
	case r == nil || r.Primary == "":
		out.Trouble = s.outage(function, h, r)
	}
	hasPrimary := r != nil && r.Primary != ""
	if hasPrimary {
		out.Warnings = append(out.Warnings, r.Warning)
	}
	for _, id := range slices.Sorted(maps.Keys(s.reports)) {
		switch c := s.replicaOn(id, function); {
		case c.Damaged && hasPrimary && id != r.Primary:
			out.Warnings = append(out.Warnings, fmt.Sprintf("the replica of the state of %s on %s is damaged and will be copied again: check that node's disk", function, id))
		case c.Leaderless && !c.Faulty: // its own advice assumes that the other replicas are lost
			if hasPrimary {
				out.Warnings = append(out.Warnings, fmt.Sprintf("the replica of the state of %s on %s does not reach the primary %s: check the network between them", function, id, r.Primary))
			}
		case c.Replication != nil && !c.Faulty: // r.Warning covers it, or it is no longer the primary
		case !c.HasCopy() && hasPrimary && id != r.Primary && !c.Faulty && id == h.Node: // another replica has taken over
		default:
			out.Warnings = append(out.Warnings, c.Warning)
		}
	}
	slices.Sort(out.Warnings)
	out.Warnings = slices.DeleteFunc(slices.Compact(out.Warnings), func(w string) bool { return w == "" || w == out.Trouble })
	return out
}

// outage explains why a function's state has no primary, and what to do. r is nil if no running node reported a copy.
func (s *stateSurvey) outage(function string, h *perigee.Home, r *state.Replication) string {
	var down []string
	up, voters := 0, 0
	if r != nil {
		up, voters = s.countVoters(r, function)
		for _, c := range r.Replicas {
			if c.Voter && !s.isUp(c.Node) && !s.view.Desired.Revoked[c.Node] {
				down = append(down, string(c.Node))
			}
		}
	}
	slices.Sort(down)
	survivor, unavailable := s.intactCopy(function), "the state of "+function+" is unavailable because "
	switch {
	case up > voters/2 && s.replicaOn(survivor, function).Leaderless:
		return unavailable + "its replicas have not elected a primary, although a majority of them is up: check the network between their nodes"
	case up > voters/2:
		return fmt.Sprintf("the state of %s %s, which needs no action and takes a few seconds", function, electionPhrase)
	case s.slowVoter(h, r) != "":
		return fmt.Sprintf("the state of %s %s, because %s did not respond in time and is overloaded or has just failed: check again in a few seconds", function, uncertainPhrase, s.slowVoter(h, r))
	case voters > 1 && survivor != "":
		text := fmt.Sprintf("%sit has lost its majority: %s, so only %d of its %d replicas is working: ", unavailable, s.lostVoters(r, function), up, voters)
		if len(down) > 0 {
			text += fmt.Sprintf("start %s; if that is impossible, ", strings.Join(down, " or "))
		}
		return text + fmt.Sprintf("continue from the copy on %s with `perigee state promote %s`, which can lose the last writes", survivor, function)
	case s.isUp(h.Node):
		return s.replicaOn(h.Node, function).Warning // its copy is missing or damaged, or this survey did not ask it
	}
	if _, reported := s.reports[h.Standby]; survivor == "" && s.isUp(h.Standby) && (r != nil || !reported) {
		survivor = h.Standby
	}
	cause, start := fmt.Sprintf("its primary %s is down: ", h.Node), fmt.Sprintf("start %s", h.Node)
	removed := s.view.Desired.Revoked[h.Node]
	if removed {
		cause, start = fmt.Sprintf("its primary %s was removed from the cluster: ", h.Node), fmt.Sprintf("start the standby %s", h.Standby)
	}
	switch {
	case survivor != "" && r == nil: // the standby was not asked, so the group may be electing a primary
		return fmt.Sprintf("%s%s`perigee state ls %s` shows whether it fails over automatically", unavailable, cause, function)
	case survivor != "" && removed:
		return fmt.Sprintf("%s%sfail over to %s with `perigee state promote %s`", unavailable, cause, survivor, function)
	case survivor != "":
		return fmt.Sprintf("%s%s%s, or fail over to %s with `perigee state promote %s`", unavailable, cause, start, survivor, function)
	case state.Lost(s.view, function):
		return fmt.Sprintf("%s%sno running node has a copy, so load a backup with `perigee restore --resume FILE`, or start empty with `perigee state reset %s`", unavailable, cause, function)
	}
	return unavailable + cause + start + "; no other replica is up, so if the data is lost, remove the dead nodes with --lose-state and run `perigee restore --resume FILE`"
}
