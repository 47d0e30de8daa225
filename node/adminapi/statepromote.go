package adminapi

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// primaryRecordWait is how long a promotion waits for gossip to bring the new primary's record to this node.
const primaryRecordWait = 2 * time.Second

// serveStatePromote makes a copy of a function's state the primary without the consent of the other replicas. A GET
// only describes the promotion.
func (api *State) serveStatePromote(r *http.Request) (any, error) {
	function := r.PathValue("function")
	if h, err := api.statePrimary(function); h == nil {
		return nil, err
	}
	return api.promoteState(r.Context(), function, perigee.NodeID(r.URL.Query().Get("at")), r.URL.Query().Get("force") != "", r.Method != http.MethodPost)
}

func (api *State) promoteState(ctx context.Context, function string, at perigee.NodeID, force, dryRun bool) (admin.Promotion, error) {
	survey := api.Reports.Survey(ctx, function)
	primary := survey.Primary(function)
	at, needed, err := survey.ChoosePromotion(function, primary, at, force)
	if err != nil {
		return admin.Promotion{}, fmt.Errorf("promote the state of %s: %w", function, err)
	}
	if !needed {
		return admin.Promotion{Outcome: admin.PromotionUnnecessary, Primary: at}, nil
	}
	before := survey.ReplicaOn(at, function)
	result := admin.Promotion{Outcome: admin.PromotionDone, Primary: at, Confirmed: before.Confirmed}
	if before.Damaged || before.Lost {
		result.Outcome = admin.PromotionSalvaged
	}
	if dryRun {
		return result, nil
	}
	if at == api.ID() {
		err = api.Groups.Promote(ctx, group.KeyNamed(function), force)
	} else {
		q := url.Values{}
		if force {
			q.Set("force", "1")
		}
		err = api.relayStateCommand(ctx, at, "/state/promote/"+url.PathEscape(function)+"?"+q.Encode())
	}
	asking, cancel := context.WithTimeout(ctx, peercall.AskTime)
	defer cancel()
	report, errReport := api.Reports.Report(asking, at, function)
	switch after := report.Replica(function); {
	case err != nil && (after.Group <= before.Group || after.Leader != at): // otherwise only the response was lost
		return admin.Promotion{}, err
	case errReport == nil && before.HasCopy() && after.Group == before.Group: // the replicas elected a primary meanwhile
		return admin.Promotion{Outcome: admin.PromotionUnnecessary, Primary: after.Leader}, nil
	}
	api.awaitNewPrimary(ctx, function, &primary.Primary)
	if result.Outcome == admin.PromotionSalvaged {
		result.Lost = strings.Join(describeLosses(function, report.Replica(function).Losses), "\n")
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
