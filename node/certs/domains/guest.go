package domains

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// GuestHost is the address at which a function manages its own domains. docs/deploy/domains.md describes the API.
const GuestHost = "api.domains.internal"

const guestPageSize = 1000

type guestPage struct {
	Domains []admin.Domain `json:"domains"`
	Cursor  string         `json:"cursor,omitempty"`
}

// ForGuest returns the service for the guests of a revision.
func (s *Service) ForGuest(m *perigee.Manifest) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		result, err := s.serveGuest(m, r)

		status := http.StatusOK
		if err != nil {
			refusal, ok := errors.AsType[*Error](err)
			if !ok {
				refusal = &Error{Code: CodeUnavailable, Message: err.Error()}
			}
			status, result = refusal.HTTPStatus(), refusal
		}

		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(result) // the guest may have ended
	})
}

func (s *Service) serveGuest(m *perigee.Manifest, r *http.Request) (any, error) {
	if m.MaxDomains == 0 {
		return nil, errorf(CodeForbidden, "function %s may not manage domains: set max_domains in its perigee.toml", m.Name)
	}

	// The host is not in the path, where a customer's text such as ".." would select another operation.
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil || len(query) > 1 || len(query["host"]) > 1 {
		return nil, errorf(CodeInvalid, "invalid query: send one percent-encoded parameter, host or cursor")
	}
	host := query.Get("host")

	switch operation := r.Method + " " + r.URL.Path; operation {
	case "PUT /domain":
		if s.cfg.Gossip.View().Desired.Functions[m.Name] == nil { // clients take not_found for a missing domain
			return nil, errorf(CodeUnavailable, "function %s cannot add domains until its first deploy has finished", m.Name)
		}
		return s.Add(r.Context(), m.Name, host)
	case "GET /domain":
		return s.Get(m.Name, host)
	case "POST /check":
		return s.Check(r.Context(), m.Name, host)
	case "DELETE /domain":
		return struct{}{}, s.Remove(r.Context(), m.Name, host)
	case "GET /domains":
		return s.page(m.Name, query.Get("cursor")), nil
	default:
		return nil, errorf(CodeInvalid, "unknown request %.80q: use PUT, GET or DELETE /domain?host=HOST, POST /check?host=HOST, or GET /domains", operation)
	}
}

func (s *Service) page(function, cursor string) guestPage {
	list := s.List(function, cursor, guestPageSize+1)
	if len(list) > guestPageSize {
		return guestPage{Domains: list[:guestPageSize], Cursor: list[guestPageSize-1].Host}
	}
	return guestPage{Domains: append([]admin.Domain{}, list...)} // an empty list is not null
}
