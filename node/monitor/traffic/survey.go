package traffic

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

// maxExaminedFunctions limits the functions whose routes one survey fetches.
const maxExaminedFunctions = 100

// Survey has the recent symptoms of the functions that one key may see. Both maps are keyed by function.
type Survey struct {
	Routes   map[string][]RouteCounts // covers every gateway, if the function has enough symptoms for a finding
	Uncaught map[string]Uncaught

	service   *Service
	key       perigee.KeyID
	responded []gossip.Member
}

// Survey asks all nodes for the functions with symptoms, and then for the routes of those. So a healthy cluster exchanges no
// routes. The timeout applies to each round.
func (s *Service) Survey(ctx context.Context, key perigee.KeyID, timeout time.Duration) *Survey {
	survey := &Survey{
		Routes:   map[string][]RouteCounts{},
		Uncaught: map[string]Uncaught{},
		service:  s,
		key:      key,
	}
	symptoms := map[string]uint64{}
	survey.responded = s.askForSymptoms(ctx, s.cfg.Members(), url.Values{"key": {string(key)}}, timeout, func(report *symptomReport) {
		for function, n := range report.Symptoms {
			symptoms[function] += n
		}
		for function, uncaught := range report.Uncaught {
			uncaught.Merge(survey.Uncaught[function])
			survey.Uncaught[function] = uncaught
		}
	})
	maps.DeleteFunc(symptoms, func(_ string, n uint64) bool { return n < MinErrors })
	if len(symptoms) == 0 {
		return survey
	}

	worst := slices.SortedFunc(maps.Keys(symptoms), func(a, b string) int { return cmp.Compare(symptoms[b], symptoms[a]) })
	query := url.Values{"key": {string(key)}, "function": worst[:min(len(worst), maxExaminedFunctions)]}
	s.askForSymptoms(ctx, survey.responded, query, timeout, func(report *symptomReport) {
		for function, list := range report.Routes {
			survey.Routes[function] = append(survey.Routes[function], list...)
		}
	})
	return survey
}

// Failed returns up to n of each node's latest requests to a function that got a 5xx response. It returns none if the
// function's residency excludes this node.
func (s *Survey) Failed(ctx context.Context, function string, n int) (requests []*admin.Request) {
	recent := admin.Search{Since: time.Now().Add(-time.Hour)}
	filter, err := NewFilter(admin.TailQuery{Function: function, Status: []string{"5xx"}, Last: n, Search: recent})
	if err != nil {
		return nil
	}

	read := func(ctx context.Context, p *perigee.Peer) (found []*admin.Request, err error) {
		err = s.service.readNode(ctx, p, filter, s.key, func(events []admin.TailEvent) error {
			for _, e := range events {
				if e.Request != nil {
					found = append(found, e.Request)
				}
			}
			return nil
		})
		return found, err
	}
	for a := range peercall.AskAll(ctx, s.responded, read) {
		requests = append(requests, a.Reply...)
	}
	return requests
}
