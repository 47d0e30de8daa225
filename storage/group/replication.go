package group

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Replication asks the primary of a function's state how it is replicated.
func (s *Service) Replication(ctx context.Context, key Key) (perigee.Replication, error) {
	v := s.cfg.View()
	h, err := key.Primary(v)
	if h == nil {
		return perigee.Replication{}, err
	}
	if IsLegacyPrimary(h) {
		return legacyReplication(v, key.Function, h), nil
	}
	primary := s.primaryOf(v, key)
	if primary == s.cfg.Self.ID {
		return s.localReplication(v, key)
	}
	var r perigee.Replication
	body, err := RequestFromPeer(ctx, s.cfg.Control(primary), http.MethodGet, "/state/replication/"+key.String(), nil)
	if err != nil {
		return r, fmt.Errorf("ask %s about the state of %s: %w", primary, key, err)
	}
	err = json.Unmarshal(body, &r)
	return r, err
}

func (s *Service) serveReplication(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	replication, err := s.localReplication(s.cfg.View(), KeyIn(r))
	if err != nil {
		return nil, err
	}
	return RespondJSON(r, replication)
}

// legacyReplication describes buckets that have not been converted yet. Nothing replicates them.
func legacyReplication(v *perigee.View, function string, h *perigee.Primary) perigee.Replication {
	r := perigee.Replication{
		Guarantee: perigee.GuaranteeSingle,
		Primary:   h.Node,
		Replicas:  []perigee.Replica{{Node: h.Node, Voter: true, Current: true}},
	}
	if fn := v.Desired.Functions[function]; fn != nil {
		r.Revision = fn.Live.ID
	}
	return r
}

// localReplication describes a group's members and the guarantee that they give to a write. Only the leader can answer.
func (s *Service) localReplication(v *perigee.View, key Key) (perigee.Replication, error) {
	g := s.CellReplica(v, key)
	if g == nil || !g.Status().IsLeader {
		return perigee.Replication{}, RetryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, key)
	}

	status, self := g.Status(), s.cfg.Self
	target := s.planWithMove(key, status) // planned afresh, so it may differ from the status.Target that the group works towards
	r := perigee.Replication{
		Guarantee: perigee.GuaranteeSingle,
		Primary:   self.ID,
		Replicas:  []perigee.Replica{{Node: self.ID, Voter: true, Current: true}},
	}
	r.Changing = !status.Settled || !slices.Equal(target.Voters, status.Target.Voters) || !slices.Equal(target.Learners, status.Target.Learners)

	// The report does not speak for the live revision while its rollout could fall back to another replication mode.
	if fn := v.Desired.Functions[key.Function]; fn != nil && cmp.Or(s.Fallback(v, fn), &fn.Live.Manifest).Replication == fn.Live.Manifest.Replication {
		r.Revision = fn.Live.ID
	}

	for _, m := range status.Members {
		if m.Node == self.ID {
			continue
		}
		r.Replicas = append(r.Replicas, perigee.Replica{Node: m.Node, Voter: m.Voter, Current: m.Current})

		// A silent member is not catching up, and neither is one with a full disk, which gets no entries.
		catchingUp := !m.Current && m.SilentSince.IsZero() && !slices.Contains(target.Full, m.Node)
		r.Changing = r.Changing || catchingUp

		// A write waits only for the nearest member that can acknowledge it.
		acknowledges := m.Current && (m.Voter || status.Voters() == 1) // a sole voter's learner is its standby
		if rtt := s.rtt(v, m.Node); acknowledges && (r.WriteLatency == 0 || rtt < r.WriteLatency) {
			r.WriteLatency = rtt
		}
	}

	switch {
	case status.Voters() > 1:
		r.Guarantee = perigee.GuaranteeMajority
	case len(r.Replicas) > 1 && target.WaitForLearner:
		r.Guarantee = perigee.GuaranteeStandby
	case len(r.Replicas) > 1:
		r.Guarantee, r.WriteLatency = perigee.GuaranteeAsync, 0
	}

	r.Warning = replicationWarning(v, key, status, target)
	r.Chooser, r.Advice = cmp.Or(status.Settings.Chooser, ChosenByEarlierRelease), s.adviceFor(key.String())
	return r, nil
}

func (s *Service) rtt(v *perigee.View, node perigee.NodeID) perigee.Duration {
	if s.cfg.RTT != nil {
		if rtt, ok := s.cfg.RTT(node); ok {
			return perigee.Duration(max(rtt, 1))
		}
	}
	return perigee.Duration(estimateRTT(v, s.cfg.Self.Region, cmp.Or(v.Observed.Nodes[node], &perigee.Peer{}).Region))
}

// replicationWarning explains why a leader's group is less safe than its placement would allow, or returns "".
func replicationWarning(v *perigee.View, key Key, status replica.Status, target replica.Target) string {
	consequence := "so writes are stored on one node only"
	if status.Voters() > 1 {
		consequence = "so losing another replica would make the state unavailable"
	}
	for _, m := range status.Members {
		switch {
		case !m.SilentSince.IsZero():
			return fmt.Sprintf("the replica of the state of %s on %s is unreachable, %s: start %[2]s, or join another allowed node", key, m.Node, consequence)
		case slices.Contains(target.Full, m.Node) && len(status.Members) > 1:
			return fmt.Sprintf("the replica of the state of %s on %s is out of disk space, %s: free space there, or join another allowed node", key, m.Node, consequence)
		case status.LearnerDropped && !m.Voter:
			return fmt.Sprintf("the standby of the state of %s on %s is behind, %s until it has caught up", key, m.Node, consequence)
		}
	}
	if status.Reduced {
		return fmt.Sprintf("the state of %s has fewer complete replicas until its new ones are copied, %s: the old ones could not stay that long, because their nodes may not receive new writes; keep %s running meanwhile",
			key, consequence, status.Leader)
	}
	fn := v.Desired.Functions[key.Function]
	if fn == nil {
		return ""
	}
	if fn.Live.Manifest.Replication == perigee.ReplicationAsync && len(status.Settings.Cells.Ready()) > 0 {
		return fmt.Sprintf("the state of %s replicates synchronously while some Durable Objects or tenants need further cells: delete them, or remove replication = %q", key, perigee.ReplicationAsync)
	}
	return survivalWarning(v, key, fn, status)
}

// survivalWarning returns a warning if placement.survive requires tolerating the loss of a zone or region, but a
// majority of the voters is in a single one.
func survivalWarning(v *perigee.View, key Key, fn *perigee.Function, status replica.Status) string {
	survive := fn.Policy().Survive
	mustSpread := survive == perigee.SurviveRegion || survive == perigee.SurviveZone
	if !mustSpread || !status.Settled || status.Voters() < 3 {
		return ""
	}

	voters := map[string]int{} // by failure domain
	for _, m := range status.Members {
		p := v.Observed.Nodes[m.Node]
		if p == nil || !m.Voter {
			continue
		}

		domain := string(p.Region)
		if survive == perigee.SurviveZone && p.Zone != "" {
			domain += "/" + p.Zone
		}
		voters[domain]++
		if voters[domain] > 1 {
			return fmt.Sprintf("a majority of the replicas of the state of %s is in %s, so losing that %s needs `perigee state promote` and can lose writes: allow a node in a third %[3]s", key, domain, survive)
		}
	}
	return ""
}

// Warnings returns the problems of the state on this node, each with its remedy.
func (s *Service) Warnings() (warnings []string) {
	report := s.Report("")
	warnings = report.Warnings
	for _, r := range report.Functions {
		warnings = append(warnings, r.Warning)
	}
	for _, r := range report.Cells {
		warnings = append(warnings, r.Warning)
	}
	for _, c := range report.SetAside {
		text, _ := c.Describe(s.cfg.Self.ID, report.Replica(c.Function).Origin)
		warnings = append(warnings, text)
	}
	slices.Sort(warnings)
	return slices.DeleteFunc(warnings, func(w string) bool { return w == "" })
}

func (s *Service) replicaWarning(v *perigee.View, key Key, status replica.Status) string {
	electionOverdue := status.Leader == "" && time.Since(status.Leaderless) > electionWait
	switch me := status.Member(s.cfg.Self.ID); {
	case errors.Is(status.Fault, store.ErrDamaged):
		return damagedCopyText(key, s.cfg.Self.ID)
	case status.Fault != nil:
		return fmt.Sprintf("%s cannot write its replica of the state of %s: %v: check its disk", s.cfg.Self.ID, key, status.Fault)
	case status.IsLeader:
		return replicationWarning(v, key, status, status.Target)
	case status.Abstains && electionOverdue:
		return fmt.Sprintf("the replica of the state of %s on %s is from an old copy of its disk, and does not vote until it has caught up with a primary: start or reconnect the other replicas", key, s.cfg.Self.ID)
	case electionOverdue && me != nil && me.Voter:
		return fmt.Sprintf("the state of %s is unavailable because %s reaches no majority of its replicas: start their nodes or, if they are lost, run `perigee state promote %[1]s --at %[2]s`", key, s.cfg.Self.ID)
	}
	return ""
}
