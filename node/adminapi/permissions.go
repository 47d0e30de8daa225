package adminapi

import (
	"net/http"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/storage/group"
)

var errRemoteUpgrade = &gossip.RefusedError{Rule: gossip.RuleRight, Text: "upgrade: a node is upgraded on its own machine: run this command there"}

// A permission returns an error if the caller may not use a route.
type permission func(*http.Request) error

// anyKey admits every key that the cluster knows. It is for metadata that all teams share.
func anyKey(*http.Request) error { return nil }

// signedRecords is for routes that take signed records. The records carry their own authority, which gossip verifies.
func signedRecords(*http.Request) error { return nil }

// scopeCheckedByHandler is for routes whose response depends on the key's scope, such as lists of functions. The handler
// must apply Access.ForRequest or an equivalent.
func scopeCheckedByHandler(*http.Request) error { return nil }

// functionInScope admits the keys that may deploy the {function} of the route's pattern.
func (m *Member) functionInScope(r *http.Request) error {
	return m.Access.ForRequest(r)(r.PathValue("function"))
}

// selectedFunctionInScope is scopeCheckedByHandler for lists that ?function= narrows. It refuses a function outside the
// key's scope, for which an empty list would be a false answer.
func (m *Member) selectedFunctionInScope(r *http.Request) error {
	if function := r.URL.Query().Get("function"); function != "" {
		return m.Access.ForRequest(r)(function)
	}
	return nil
}

// operatorOnly admits operator keys. The refusal names the action.
func (m *Member) operatorOnly(action string) permission {
	return func(r *http.Request) error {
		if key := access.CallerKey(r); key != "" {
			if p, known := m.Gossip.Person(key); !known || p.Role != record.TokenOperator {
				return &gossip.RefusedError{Rule: gossip.RuleRight, Text: action + ": an operator key is required"}
			}
		}
		return nil
	}
}

// socketOnly refuses every caller on the mesh.
func socketOnly(refusal error) permission {
	return func(r *http.Request) error {
		if access.CallerKey(r) != "" {
			return refusal
		}
		return nil
	}
}

// checkDatabaseAccess returns an error unless the contents of a request's database may pass through this node.
func (m *Member) checkDatabaseAccess(r *http.Request) error {
	v, function := m.View(), r.PathValue("function")
	if h, _ := group.KeyNamed(function).Primary(v); h == nil && v.Desired.Functions[function] == nil {
		return group.Errorf(http.StatusNotFound, "no such function: %.80s: `perigee ls` lists all functions", function)
	}
	return group.KeyNamed(function).Allows(v, m.Claims())
}
