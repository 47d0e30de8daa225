package traffic

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// Survey is the recent traffic of the cluster as one key may see it. It uses only routes that earlier releases have too.
type Survey struct {
	Rows []admin.TrafficRow // by minute, function and revision

	service   *Service
	key       perigee.KeyID
	responded []gossip.Member
}

// Survey asks all nodes for their requests since a time. It leaves out the nodes that do not respond.
func (s *Service) Survey(ctx context.Context, key perigee.KeyID, since time.Time) (*Survey, error) {
	const grouping = admin.ByTime | admin.ByFunction | admin.ByRevision
	q := selection{
		From:   minuteOf(since),
		To:     minuteOf(time.Now()) + 2,
		Step:   1,
		Groups: []admin.Grouping{grouping},
		Key:    string(key),
	}
	sum, err := s.askNodes(ctx, q, s.cfg.Members(), "")
	if err != nil {
		return nil, err
	}
	return &Survey{Rows: sum.tables[0].rows(grouping), service: s, key: key, responded: sum.responded}, nil
}

// Latest returns up to n of the latest requests of a function, oldest first. It returns none if the function's residency
// excludes this node. complete is false if a node's requests are missing.
func (s *Survey) Latest(ctx context.Context, function string, n int) (requests []*admin.Request, complete bool) {
	filter := &Filter{query: admin.TailQuery{Function: function, Last: n}}
	var mu sync.Mutex // guards the results
	complete = true
	// AskAll fails only if there are no members to ask.
	_ = control.AskAll(ctx, s.responded, "", func(ctx context.Context, p *perigee.Peer) error {
		return s.service.readNode(ctx, p, filter, s.key, func(events []admin.TailEvent) error {
			mu.Lock()
			defer mu.Unlock()
			for _, e := range events {
				if e.Request != nil {
					requests = append(requests, e.Request)
				}
			}
			return nil
		})
	}, func(*perigee.Peer, error) {
		mu.Lock()
		defer mu.Unlock()
		complete = false
	})
	slices.SortFunc(requests, func(a, b *admin.Request) int { return a.Time.Compare(b.Time) })
	return requests[max(0, len(requests)-n):], complete
}
