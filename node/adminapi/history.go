package adminapi

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/history"
)

// History serves the journal of changes.
type History struct {
	*Member

	Journal *history.Journal
	Changes *history.Recorder
}

// serveHistory handles GET /v1/history.
func (api *History) serveHistory(r *http.Request) (any, error) {
	q, err := parseHistoryQuery(r.URL.Query())
	if err != nil {
		return nil, &gossip.RefusedError{Rule: gossip.RuleShape, Text: err.Error()}
	}
	caller := gossip.User{Role: record.TokenOperator} // the admin socket allows everything
	if pub, remote := peerlink.AdminKeyFrom(r.Context()); remote {
		var known bool
		if caller, known = api.Gossip.Person(record.KeyIDOf(pub)); !known {
			return nil, access.UnknownKeyError(record.KeyIDOf(pub))
		}
	}
	mayRead := func(function string) bool {
		return caller.Role == record.TokenOperator || (function != "" && caller.Scope.AllowsFunction(function))
	}
	if q.Function != "" && !mayRead(q.Function) {
		return nil, &gossip.RefusedError{Rule: gossip.RuleScope, Text: fmt.Sprintf("this key may not deploy %q, so it may not see its history: ask an operator for a wider token", q.Function)}
	}
	names := map[perigee.KeyID]string{}
	nameOf := func(key perigee.KeyID) string {
		if _, ok := names[key]; !ok {
			names[key] = api.Gossip.KeyName(key)
		}
		return names[key]
	}
	api.Changes.RecordAutomatic(api.View())
	h := api.Journal.Query(q, func(c *admin.Change) bool {
		return (mayRead(c.Function) || c.Key == caller.Key) && (q.Key == "" || q.Key == string(c.Key) || q.Key == nameOf(c.Key))
	})
	for i, c := range h.Changes {
		h.Changes[i].KeyName = nameOf(c.Key)
		if c.Function == "" {
			h.Changes[i].TargetName = nameOf(perigee.KeyID(c.Target))
		}
	}
	return h, nil
}

func parseHistoryQuery(v url.Values) (q admin.HistoryQuery, err error) {
	q.Function, q.Key = v.Get("function"), v.Get("key")
	if q.Limit, err = strconv.Atoi(cmp.Or(v.Get("limit"), "0")); err != nil || q.Limit < 0 {
		return q, fmt.Errorf("invalid limit %.40q: use 0 or a positive number", v.Get("limit"))
	}
	for name, t := range map[string]*time.Time{"since": &q.Since, "until": &q.Until} {
		if text := v.Get(name); text != "" {
			if *t, err = time.Parse(time.RFC3339, text); err != nil {
				return q, fmt.Errorf("invalid %s %.40q: use RFC 3339 format", name, text)
			}
		}
	}
	return q, nil
}
