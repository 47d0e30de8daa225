package traffic

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

const requestIDDigits = 16

// maxEventsPerRequest limits the events of Durable Objects in a lookup.
const maxEventsPerRequest = 20

// ParseID returns a request ID in its canonical form.
func ParseID(s string) (string, error) {
	id := strings.ToLower(strings.TrimSpace(s))
	if len(id) != requestIDDigits || strings.Trim(id, "0123456789abcdef") != "" {
		return "", fmt.Errorf("invalid request ID %.40q: expected the %d hexadecimal digits after id= in the Perigee-Receipt header", s, requestIDDigits)
	}
	return id, nil
}

// serveLookup handles GET /v1/requests?id=.
func (s *Service) serveLookup(w http.ResponseWriter, r *http.Request) {
	id, err := ParseID(r.URL.Query().Get("id"))
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	query := url.Values{"id": {id}, "key": {string(s.cfg.KeyOf(r))}}
	var found admin.RequestLookup
	var missing []admin.TrafficNode
	for a := range lookupMethod.CallAll(r.Context(), s.caller(), s.cfg.Members(), query, s.serveNodeLookup) {
		if a.Err != nil {
			missing = append(missing, admin.TrafficNode{Node: a.From.ID, Region: a.From.Region, Missing: printable(a.Err.Error())})
			continue
		}
		mergeLookup(&found, a.Reply)
		if s.isWholeStory(found.Request) {
			break
		}
	}
	if found.Request == nil && found.Withheld == "" {
		sortNodes(missing)
		found.Missing = missing
	}
	peercall.WriteJSON(w, http.StatusOK, found)
}

// isWholeStory reports whether no other node can add to a request, which may be nil.
func (s *Service) isWholeStory(r *admin.Request) bool {
	if r == nil || r.IsObjectEvent() {
		return false
	}
	fn := s.cfg.View().Desired.Functions[r.Function]
	return fn == nil || len(fn.Live.Manifest.Objects) == 0
}

// mergeLookup adds more to l. Request is the client's request, and an object's event only if that is not known.
func mergeLookup(l *admin.RequestLookup, more admin.RequestLookup) {
	all := slices.Concat([]*admin.Request{l.Request, more.Request}, l.Events, more.Events)
	all = slices.DeleteFunc(all, func(r *admin.Request) bool { return r == nil })
	if len(all) == 0 {
		if more.Withheld != "" {
			*l = more
		}
		return
	}
	slices.SortStableFunc(all, func(a, b *admin.Request) int { return a.Time.Compare(b.Time) })
	i := max(0, slices.IndexFunc(all, func(r *admin.Request) bool { return !r.IsObjectEvent() }))
	*l = admin.RequestLookup{Request: all[i]}
	l.Events = slices.Delete(all, i, i+1)[:min(len(all)-1, maxEventsPerRequest)]
}

// localLookup finds a request on this node, for a client that is connected to the node relay.
func (s *Service) localLookup(ctx context.Context, id string, key perigee.KeyID, relay perigee.NodeClaims) (l admin.RequestLookup, err error) {
	visible, err := s.scope(ctx, key)
	if err != nil {
		return l, err
	}
	list, _, err := s.find(ctx, &requestQuery{
		filter: &Filter{query: admin.TailQuery{Search: admin.Search{Request: id}}},
		last:   maxLastRequests,
		allows: func(r *request) bool { return visible(r.Function) },
	}, nil)
	for i := range list {
		mergeLookup(&l, s.disclose(&list[i], relay))
	}
	return l, err
}

// disclose returns a request, or the reason why it may not pass through the node relay.
func (s *Service) disclose(r *request, relay perigee.NodeClaims) (l admin.RequestLookup) {
	allowedOn := func(n perigee.NodeClaims) bool {
		return (&residencyCheck{view: s.cfg.View, nodes: []perigee.NodeClaims{n}}).allows(r)
	}
	switch {
	case !allowedOn(s.cfg.Self): // about to be forgotten
	case !allowedOn(relay):
		l.Node = s.cfg.Self.ID
		l.Withheld = fmt.Sprintf("node %s is outside the residency of this request: run this command on a node inside it, such as %s", relay.ID, s.cfg.Self.ID)
	case !manifest.MayRelay(s.cfg.View(), r.Within, relay):
		l.Node, l.Withheld = s.cfg.Self.ID, manifest.RelayNotice(r.Within, relay.ID, s.cfg.Self.ID)
	default:
		l.Request = s.describe(r)
	}
	return l
}

var lookupMethod = peercall.Method[url.Values, admin.RequestLookup]{Route: "GET /requests/{id}"}

func (s *Service) serveNodeLookup(ctx context.Context, from perigee.NodeClaims, q url.Values) (admin.RequestLookup, error) {
	return s.localLookup(ctx, q.Get("id"), perigee.KeyID(q.Get("key")), from)
}
