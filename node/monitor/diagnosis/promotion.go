package diagnosis

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// ChoosePromotion returns the node to promote, given the operator's choice, which may be "". If no promotion is needed,
// it returns the present primary.
func (s *StateSurvey) ChoosePromotion(function string, h admin.StatePrimary, at perigee.NodeID, force bool) (_ perigee.NodeID, needed bool, _ error) {
	if at != "" && !s.isUp(at) {
		return "", false, fmt.Errorf("%s is not a running node: see `perigee node ls`", at)
	}
	var primary perigee.NodeID
	if h.Replication != nil && !s.ReplicaOn(h.Replication.Primary, function).Damaged {
		primary = h.Replication.Primary
	}
	if slow := s.slowVoter(&h.Primary, h.Replication); primary == "" && slow != "" && !force && s.View.Observed.Nodes[slow].State == perigee.NodeAlive && !s.canElect(h.Replication, function) {
		return "", false, fmt.Errorf("%s did not respond, but may still be running: try again in a few seconds, or use --force to fail over anyway", slow)
	}
	_, primaryErr := group.KeyNamed(function).Primary(s.View) // set if the placement forbids the primary
	switch {
	case primary == "" || (force && (at != primary || s.RivalPrimaries(function) != nil)):
	case at == primary || (at == "" && h.Replication.Guarantee == perigee.GuaranteeMajority):
		return primary, false, nil
	case primaryErr == nil:
		return "", false, fmt.Errorf("its primary %s is up: use `perigee state move %s NODE`, which loses no writes, or --force to fail over anyway", primary, function)
	}
	if at != "" {
		return at, true, nil
	}
	copies := slices.DeleteFunc(s.copies(function), func(id perigee.NodeID) bool { return id == primary })
	switch {
	case len(copies) > 0:
		return copies[0], true, nil
	case h.Standby != primary && s.isUp(h.Standby): // it may have a copy in the format of an earlier release
		return h.Standby, true, nil
	case primary != "":
		return "", false, fmt.Errorf("its primary %s has the only copy on a running node", primary)
	}
	return "", false, fmt.Errorf("no running node has a copy: see `perigee state ls %s` for the next step", function)
}

// canElect reports whether a majority of the voters is working. r may be nil.
func (s *StateSurvey) canElect(r *perigee.Replication, function string) bool {
	if r == nil {
		return false
	}
	up, voters := s.countVoters(r, function)
	return up > voters/2
}
