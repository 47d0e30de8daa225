package node

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/store"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

// primaryRecordWait is how long a promotion waits for gossip to bring the new primary's record to this node.
const primaryRecordWait = 2 * time.Second

// serveStatePromote makes a copy of a function's state the primary without the consent of the other replicas. A GET
// only describes the promotion.
func (n *Node) serveStatePromote(r *http.Request) (any, error) {
	function := r.PathValue("function")
	if h, err := n.stateHome(function); h == nil {
		return nil, err
	}
	return n.promoteState(r.Context(), function, perigee.NodeID(r.URL.Query().Get("at")), r.URL.Query().Get("force") != "", r.Method != http.MethodPost)
}

func (n *Node) promoteState(ctx context.Context, function string, at perigee.NodeID, force, dryRun bool) (admin.Promotion, error) {
	survey := n.surveyState(ctx, function)
	home := survey.home(function)
	at, needed, err := survey.choosePromotion(function, home, at, force)
	if err != nil {
		return admin.Promotion{}, fmt.Errorf("promote the state of %s: %w", function, err)
	}
	if !needed {
		return admin.Promotion{Outcome: admin.PromotionUnnecessary, Primary: at}, nil
	}
	before := survey.replicaOn(at, function)
	result := admin.Promotion{Outcome: admin.PromotionDone, Primary: at, Confirmed: before.Confirmed}
	if before.Damaged || before.Lost {
		result.Outcome = admin.PromotionSalvaged
	}
	if dryRun {
		return result, nil
	}
	if at == n.ID() {
		err = n.state.Promote(ctx, function, force)
	} else {
		q := url.Values{}
		if force {
			q.Set("force", "1")
		}
		err = n.relayStateCommand(ctx, "node", at, "/state/promote/"+url.PathEscape(function)+"?"+q.Encode())
	}
	asking, cancel := context.WithTimeout(ctx, control.AskTime)
	defer cancel()
	report, errReport := n.stateReport(asking, at, function) // fails on an earlier release, which always promotes
	switch after := report.Functions[function]; {
	case err != nil && (after.Group <= before.Group || after.Leader != at): // otherwise only the response was lost
		return admin.Promotion{}, err
	case errReport == nil && before.HasCopy() && after.Group == before.Group: // the replicas elected a primary meanwhile
		return admin.Promotion{Outcome: admin.PromotionUnnecessary, Primary: after.Leader}, nil
	}
	n.awaitNewPrimary(ctx, function, &home.Home)
	if result.Outcome == admin.PromotionSalvaged {
		result.Lost = strings.Join(describeLosses(function, report.Functions[function].Losses), "\n")
	}
	return result, nil
}

func describeLosses(function string, losses []store.Loss) (list []string) {
	for _, l := range losses {
		switch l.Extension {
		case store.Databases:
			list = append(list, fmt.Sprintf("database %s has lost %d of its pages and may be corrupt: replace it with `perigee sql import %s %[1]s FILE`, from an earlier export or from what sqlite3's .recover finds in a new one", l.Name, l.Count, function))
		case store.Objects:
			list = append(list, fmt.Sprintf("namespace %s has lost all or part of %d of its Durable Objects", l.Name, l.Count))
		case store.Blobs:
			list = append(list, fmt.Sprintf("blob store %s has lost %d of its objects", l.Name, l.Count))
		default:
			list = append(list, fmt.Sprintf("bucket %s has lost %d of its keys", l.Name, l.Count))
		}
	}
	return list
}

// choosePromotion returns the node to promote, given the operator's choice, which may be "". If no promotion is needed,
// it returns the present primary.
func (s *stateSurvey) choosePromotion(function string, h admin.StateHome, at perigee.NodeID, force bool) (_ perigee.NodeID, needed bool, _ error) {
	if at != "" && !s.isUp(at) {
		return "", false, fmt.Errorf("%s is not a running node: see `perigee node ls`", at)
	}
	var primary perigee.NodeID
	if h.Replication != nil && !s.replicaOn(h.Replication.Primary, function).Damaged {
		primary = h.Replication.Primary
	}
	if slow := s.slowVoter(&h.Home, h.Replication); primary == "" && slow != "" && !force && s.view.Observed.Nodes[slow].State == perigee.NodeAlive && !s.canElect(h.Replication, function) {
		return "", false, fmt.Errorf("%s did not respond, but may still be running: try again in a few seconds, or use --force to fail over anyway", slow)
	}
	_, homeErr := state.Home(s.view, function) // set if the placement forbids the primary
	switch {
	case primary == "" || force && (at != primary || s.rivalPrimaries(function) != nil):
	case at == primary || at == "" && h.Replication.Guarantee == state.GuaranteeMajority:
		return primary, false, nil
	case homeErr == nil:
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
func (s *stateSurvey) canElect(r *state.Replication, function string) bool {
	if r == nil {
		return false
	}
	up, voters := s.countVoters(r, function)
	return up > voters/2
}
