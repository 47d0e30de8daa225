package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// nodesForFailover is the number of replicas that a Raft group needs to elect a new primary.
const nodesForFailover = 3

// issuerProblems reports that this node cannot reach the public CA.
func (s *Snapshot) issuerProblems() []admin.Problem {
	if s.IssuerFailure == "" {
		return nil
	}
	problems := s.ownProblems(admin.ProblemCertificate, admin.SeverityWarning, "perigee cert ls", []string{s.IssuerFailure})
	problems[0].Since = s.IssuerFailingSince
	return problems
}

func nodeSubject(p *perigee.Peer) admin.Subject { return admin.Subject{Node: p.ID, Region: p.Region} }

// RegionProblems reports each region in which no member is running.
func RegionProblems(v *perigee.View, members []gossip.Member) (out []admin.Problem) {
	byRegion := map[perigee.Region][]gossip.Member{}
	for _, m := range members {
		byRegion[m.Region] = append(byRegion[m.Region], m)
	}
	for _, region := range slices.Sorted(maps.Keys(byRegion)) {
		nodes := byRegion[region]
		if slices.ContainsFunc(nodes, func(m gossip.Member) bool { return peercall.Askable(m.Peer) == nil }) {
			continue
		}
		p := admin.Problem{
			Kind:      admin.ProblemRegionDown,
			Severity:  admin.SeverityCritical,
			Subject:   admin.Subject{Region: region},
			Functions: functionsOn(v, nodes...),
			Command:   "perigee node ls",
		}
		var names []string
		for _, m := range nodes {
			names = append(names, string(m.ID))
			if m.Seen.After(p.Since) {
				p.Since = m.Seen
			}
		}
		slices.Sort(names)
		p.Message = fmt.Sprintf("region %s is down because none of its nodes is reachable (%s): start them, or check the region's network", region, strings.Join(names, ", "))
		if allStopped(nodes, "") { // they have handed over their work, and any function that needs them has its own problem
			p.Severity = admin.SeverityWarning
			p.Message = fmt.Sprintf("region %s is down because all of its nodes were stopped (%s): start them", region, strings.Join(names, ", "))
		}
		out = append(out, p)
	}
	return out
}

// allStopped reports whether all members, with one optional exception, have shut down cleanly.
func allStopped(members []gossip.Member, except perigee.NodeID) bool {
	return !slices.ContainsFunc(members, func(m gossip.Member) bool { return m.State != perigee.NodeLeft && m.ID != except })
}

// stoppedNodeProblems reports the members that shut down cleanly and have not come back.
func stoppedNodeProblems(v *perigee.View, members []gossip.Member) (out []admin.Problem) {
	for _, m := range members {
		if m.State == perigee.NodeLeft {
			out = append(out, nodeDownProblem(v, m, "is stopped"))
		}
	}
	return out
}

func nodeDownProblem(v *perigee.View, m gossip.Member, condition string) admin.Problem {
	message := fmt.Sprintf("%s %s%s: start it, or remove it with `perigee node rm %[1]s`", m.ID, condition, formatLastSeen(m))
	if feature.Predates(m.Peer, feature.Base) {
		message = fmt.Sprintf("%s has release %s, which cannot work with release %s, so it gets no code, secrets or requests: "+
			"upgrade it to %s first, or stop all such nodes and start them with release %[3]s",
			m.ID, m.Version, perigee.Version, feature.BaseRelease)
	}

	return admin.Problem{
		Kind:      admin.ProblemNodeDown,
		Severity:  admin.SeverityWarning,
		Subject:   nodeSubject(m.Peer),
		Since:     m.Seen,
		Functions: functionsOn(v, m),
		Command:   "perigee node ls",
		Message:   message,
	}
}

// functionsOn returns the functions that had a replica or their state's primary on one of the nodes.
func functionsOn(v *perigee.View, nodes ...gossip.Member) (names []string) {
	for _, fn := range v.Desired.ByName() {
		cells := group.Cells(v, fn.Name)
		if slices.ContainsFunc(nodes, func(m gossip.Member) bool {
			return m.Revisions[fn.Live.ID] > perigee.Absent || slices.ContainsFunc(cells, func(c group.Cell) bool { return c.Leader == m.ID })
		}) {
			names = append(names, fn.Name)
		}
	}
	return names
}

// deployProblems reports missing secrets, and traffic splits that no longer send traffic to their candidate.
func (s *Snapshot) deployProblems() (out []admin.Problem) {
	for _, fn := range s.View.Desired.ByName() {
		if unset := s.View.Desired.Unset(&fn.Live.Manifest); len(unset) > 0 {
			effect := "cannot start"
			if slices.Contains(unset, fn.Live.Manifest.PasswordSecret) {
				effect = "refuses all clients"
			}
			out = append(out, functionProblem(admin.ProblemSecretMissing, admin.SeverityCritical, fn.Name, "perigee secret ls",
				fmt.Sprintf("function %s %s without the secrets %s: set them with `perigee secret set %[1]s NAME`", fn.Name, effect, strings.Join(unset, ", "))))
		}
		switch split := s.Releases[fn.Name].Split; {
		case split == nil:
		case split.State == placement.SplitRolledBack:
			p := functionProblem(admin.ProblemSplitRolledBack, admin.SeverityWarning, fn.Name, "perigee logs",
				fmt.Sprintf("the traffic split of %s was rolled back, so revision %s serves all clients (%s: %s): deploy a fix, or end the split with `perigee rollback %[1]s`", fn.Name, split.Live, split.Candidate, split.Reason))
			p.Since = split.RolledBackAt
			out = append(out, p)
		case split.State == placement.SplitPaused:
			out = append(out, functionProblem(admin.ProblemSplitPaused, admin.SeverityWarning, fn.Name, "perigee show",
				fmt.Sprintf("the traffic split of %s is paused because %s", fn.Name, split.Reason)))
		}
	}
	return slices.Concat(out, refusedStoreProblems(s.View), s.refusedFunctionProblems())
}

// functionProblem returns a problem of one function. The function's name is appended to command.
func functionProblem(kind admin.ProblemKind, severity admin.Severity, function, command, message string) admin.Problem {
	return admin.Problem{
		Kind:      kind,
		Severity:  severity,
		Subject:   admin.Subject{Function: function},
		Functions: []string{function},
		Message:   message,
		Command:   command + " " + function,
	}
}

// fewStateNodesProblems reports state that cannot fail over automatically because too few members may store it. That is
// normal in a small cluster, so it is only informational.
func fewStateNodesProblems(v *perigee.View) (out []admin.Problem) {
	var byNodeCount [nodesForFailover][]string
	for _, fn := range v.Desired.ByName() {
		if !fn.Live.Manifest.KeepsState() {
			continue
		}
		allowed := 0
		for _, p := range v.Observed.Nodes {
			if _, ok := group.MayStore(v, fn.Name, p.NodeClaims); ok && !v.Desired.Revoked[p.ID] {
				allowed++
				if allowed == nodesForFailover {
					break
				}
			}
		}
		if allowed < nodesForFailover {
			byNodeCount[allowed] = append(byNodeCount[allowed], fn.Name)
		}
	}
	for count, consequence := range []string{
		1: "only one node, so losing that node loses the writes since the last backup",
		2: "only two nodes, so a failover needs `perigee state promote`",
	} {
		names := byNodeCount[count]
		if count == 0 || len(names) == 0 { // a function without any allowed node is reported as unavailable
			continue
		}
		out = append(out, stateProblem(admin.ProblemStateFewNodes, admin.SeverityInfo, names,
			fmt.Sprintf("the state of %s may be stored on %s: automatic failover needs three nodes that the placement allows", Abbreviate(names), consequence)))
	}
	return out
}

// Unresponsive returns the problem of a running node that did not answer another one.
func Unresponsive(p *perigee.Peer, asker perigee.NodeID) admin.Problem {
	return admin.Problem{
		Kind:     admin.ProblemNodeUnresponsive,
		Severity: admin.SeverityWarning,
		Subject:  nodeSubject(p),
		Command:  "perigee node ls",
		Message:  fmt.Sprintf("%s did not answer %s: it is overloaded, restarting or has just failed, or the network between them is broken", p.ID, asker),
	}
}
