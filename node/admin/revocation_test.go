package admin

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// parseWitnesses reads words such as "a" (accuses no node), "a?bc" (accuses b and c) and "a!b" (proves that b is revoked).
func parseWitnesses(text string) (list []*witness) {
	for word := range strings.FieldsSeq(text) {
		w := &witness{node: perigee.NodeID(word[:1]), accuses: map[perigee.NodeID]bool{}, proves: strings.Contains(word, "!")}
		for _, id := range strings.TrimLeft(word[1:], "?!") {
			w.accuses[perigee.NodeID(id)] = true
		}
		list = append(list, w)
	}
	return list
}

func TestRevokedNodeIsAvoidedAndCannotAccuseOthers(t *testing.T) {
	for _, tt := range []struct{ name, witnesses, chosen, revoked string }{
		{"healthy cluster", "a b c", "a", ""},
		{"one proof", "r a!r", "a", "r"},
		{"node that has missed the revocation", "a b!r", "b", "r"},
		{"lie against a proof", "r?a a!r", "a", "r"},
		{"two liars against a proof", "r?a s?a a!rs", "a", "rs"},
		{"majority of release 0.10", "r a?r b?r", "a", "r"},
		{"lie against a majority", "a?r r?ab b?r", "a", "r"},
		{"stolen operator key", "r!ab a!r b!r", "a", "r"},
		{"lie about another node", "a r?b b", "a", ""},
		{"liar with two addresses", "a?r r?a r?a", "", ""},
		{"word against word", "r?a a?r", "", ""},
		{"one word", "r a?r", "", ""},
		{"only a revoked node", "r!r", "", "r"},
	} {
		witnesses := parseWitnesses(tt.witnesses)
		revoked := findRevoked(witnesses)
		var chosen, ids string
		if w, err := chooseWitness(witnesses, revoked); err == nil {
			chosen = string(w.node)
		}
		for _, id := range slices.Sorted(maps.Keys(revoked)) {
			ids += string(id)
		}
		if chosen != tt.chosen || ids != tt.revoked {
			t.Errorf("%s: chose %q with %q revoked, want %q with %q", tt.name, chosen, ids, tt.chosen, tt.revoked)
		}
	}
}

// cannedNode answers each path with a value in JSON, and others with 404.
type cannedNode map[string]any

func (n cannedNode) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	value, ok := n[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return w.Result(), nil
	}
	err := json.NewEncoder(w).Encode(value)
	return w.Result(), err
}

func TestNodeWithoutProofsAccusesOnlyNodesThatItHasKnown(t *testing.T) {
	node := cannedNode{
		"/v1/nodes": []NodeStatus{{Peer: perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "fra-2"}}}},
		"/v1/tokens": []TokenStatus{
			{Kind: record.TokenNode, Signer: "fra-1", Redeemed: "fra-2"},
			{Kind: record.TokenNode, Signer: "fra-1", Redeemed: "fra-3"},
			{Kind: record.TokenNode, Signer: "fra-2"},
			{Kind: record.TokenDeploy, Signer: "fra-2", Redeemed: "key"},
		},
	}
	w, err := (&UserClient{Client: NewClient(node, "fra-2")}).testify(t.Context(), nil, nil)
	if err != nil || w.proves || !maps.Equal(w.accuses, map[perigee.NodeID]bool{"fra-1": true, "fra-3": true}) {
		t.Errorf("got %+v, %v", w, err)
	}
}

func TestOpenConnectionStopsWritingToRevokedNode(t *testing.T) {
	p := &UserClient{Client: NewClient(cannedNode{"/v1/drain": struct{}{}}, "fra-1"), Node: "fra-1"}
	w := &revocationWatch{surveyed: time.Now(), revoked: map[perigee.NodeID]bool{}}
	p.watchWith(w)
	if err := p.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}

	w.revoked["fra-1"] = true
	if err := p.Drain(t.Context()); err == nil || !strings.Contains(err.Error(), "fra-1 was revoked") {
		t.Errorf("got %v", err)
	}
}
