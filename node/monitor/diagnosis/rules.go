package diagnosis

import (
	"cmp"

	"github.com/perigee-edge/perigee/node/admin"
)

// problemRule finds problems, and says where they are shown.
type problemRule struct {
	shownIn outputs
	find    func() []admin.Problem
}

type outputs uint8

const (
	// ownStatus is the status that this node reports.
	ownStatus outputs = 1 << iota
	// peerStatus is the status of the other nodes, for a problem that only this node can see. The rule must use neither
	// Snapshot.Functions nor Snapshot.State.
	peerStatus
)

// rules lists all rules. Problems of equal severity are shown in this order.
func (s *Snapshot) rules() []problemRule {
	return []problemRule{
		{ownStatus, s.drillNotice},
		{ownStatus, func() []admin.Problem { return RegionProblems(s.View, s.Members) }},
		{peerStatus, func() []admin.Problem { return s.processProblems(s.NotReady) }},
		{ownStatus, s.clusterWarnings},
		{ownStatus, s.clockProblems},
		{ownStatus | peerStatus, s.expiryProblems},
		{ownStatus, s.connectionWarnings},
		{ownStatus | peerStatus, s.localWarnings},
		{ownStatus, func() []admin.Problem { return outdatedEngineWarnings(s.View) }},
		{ownStatus, s.needsDeployWarnings},
		{ownStatus, func() []admin.Problem { return stoppedNodeProblems(s.View, s.Members) }},
		{ownStatus, func() []admin.Problem { return s.processProblems(cmp.Or(s.NotReady, s.TakingOver)) }},
		{ownStatus, s.deployProblems},
		{ownStatus | peerStatus, s.scheduleProblems},
		{ownStatus | peerStatus, s.tenantMigrationProblems},
		{ownStatus, func() []admin.Problem { return pauseProblems(s.View) }},
		{ownStatus, func() []admin.Problem { return ingressProblems(s.View) }},
		{ownStatus | peerStatus, s.ownDNSProblems},
		{ownStatus | peerStatus, s.ejectionProblems},
		{ownStatus | peerStatus, s.blockedHostProblems},
		{ownStatus | peerStatus, s.issuerProblems},
		{ownStatus | peerStatus, s.presentedCertificateProblems},
		{ownStatus, func() []admin.Problem { return domainProblems(s.View, s.Now) }},
		{ownStatus, func() []admin.Problem { return fewStateNodesProblems(s.View) }},
		{ownStatus, func() []admin.Problem { return refusedCallProblems(s.View) }},
		{ownStatus | peerStatus, s.detourProblems},
		{ownStatus | peerStatus, s.linkProblems},
		{ownStatus, func() []admin.Problem { return s.State.placementHints() }},
		{ownStatus, func() []admin.Problem { return s.State.jurisdictionHints() }},
		{ownStatus, func() []admin.Problem { return RegionLossHints(s.View, s.View.Desired.ByName()...) }},
		{ownStatus, func() []admin.Problem { return s.State.DistantReplicaHints(s.View.Desired.ByName()...) }},
		{ownStatus | peerStatus, s.distantGatewayHints},
		{peerStatus, s.clockProblemsForPeers},
	}
}

// Problems returns the problems of this node's own status.
func (s *Snapshot) Problems() []admin.Problem { return s.problemsFor(ownStatus) }

// LocalProblems returns the problems that only this node can see, for the status of another node.
func (s *Snapshot) LocalProblems() []admin.Problem { return s.problemsFor(peerStatus) }

func (s *Snapshot) problemsFor(output outputs) (problems []admin.Problem) {
	for _, rule := range s.rules() {
		if rule.shownIn&output != 0 {
			problems = append(problems, rule.find()...)
		}
	}
	return problems
}
