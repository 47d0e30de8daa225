package perigee

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Policy holds a function's placement constraints and preferences. The zero Policy allows every node.
//
// Each list entry is a Term: a region, a group of regions, "node:<id>" or "label:<key>=<value>". Residency, Pin, Forbid
// and Callers are hard constraints, which also hold for triggers, forwarding and failover.
type Policy struct {
	Residency []string       `toml:"residency" json:"residency,omitempty"`   // hard: the function runs and its bundle is stored only here
	Pin       []string       `toml:"pin" json:"pin,omitempty"`               // hard: runs only here, with a replica in each listed location
	Forbid    []string       `toml:"forbid" json:"forbid,omitempty"`         // hard: never runs here
	Callers   []CallerRule   `toml:"callers" json:"callers,omitempty"`       // hard: restricts where requests run by caller location
	Prefer    []string       `toml:"prefer" json:"prefer,omitempty"`         // soft, ordered: the first entry with capacity, even if slower
	Near      string         `toml:"near" json:"near" cbor:"near,omitempty"` // soft: minimize latency to "client", "host:<name>:<port>" or "fn:<name>"; "" = each route's measured total
	Warm      map[string]int `toml:"warm" json:"warm,omitempty"`             // number of warm replicas per region or group
	Survive   string         `toml:"survive" json:"survive,omitempty"`       // failure to tolerate: SurviveNode (default), SurviveZone or SurviveRegion
	Max       int            `toml:"max" json:"max,omitempty"`               // maximum number of replicas; 0 = no explicit limit

	OnUnsatisfiable string `toml:"on_unsatisfiable" json:"on_unsatisfiable,omitempty"` // OnReject, the default, or OnDegrade

	PinExempt []string `toml:"pin_exempt" json:"pin_exempt,omitempty"` // responses that a gateway outside Pin may serve: ExemptFiles, ExemptCache
}

// Values of Policy.Survive. A replica must remain after the loss of any one node, zone or region, respectively.
const (
	SurviveNode   = "node"
	SurviveZone   = "zone"
	SurviveRegion = "region"
)

// Values of Policy.PinExempt. Residency, Forbid and Callers still apply to these responses.
const (
	ExemptFiles = "files" // static files that the function's code does not guard
	ExemptCache = "cache" // cached responses
)

// Values of Policy.OnUnsatisfiable, which applies when the cluster cannot currently satisfy a deploy's policy.
const (
	OnReject  = "reject"  // reject the deploy
	OnDegrade = "degrade" // treat Survive and Warm as best effort; all other rules must be met
)

// NearClient runs all routes of a function close to its callers, wherever their data is. Releases before 0.4 stored it
// for every manifest that had no near key.
const NearClient = "client"

// A Target is a host or function that a function should run close to. At most one field is set.
type Target struct {
	Host     string // "name:port", reached over TCP
	Function string
}

// ParseNear parses Policy.Near. It returns the zero Target for "" and NearClient.
func ParseNear(s string) (Target, error) {
	if s == "" || s == NearClient {
		return Target{}, nil
	}
	if fn, ok := strings.CutPrefix(s, "fn:"); ok {
		return Target{Function: fn}, CheckLabel(fn)
	}
	host, ok := strings.CutPrefix(s, "host:")
	if !ok {
		return Target{}, fmt.Errorf(`invalid target %.80q: expected "client", "host:<name>:<port>" or "fn:<name>"`, s)
	}
	colon := strings.LastIndexByte(host, ':')
	port, err := strconv.ParseUint(host[colon+1:], 10, 16)
	if err != nil || port == 0 || colon < 1 || len(host) > 260 || strings.ContainsAny(host[:colon], " /@,") {
		return Target{}, fmt.Errorf(`invalid target %.80q: expected "host:<name>:<port>", for example "host:db.example.com:5432"`, s)
	}
	return Target{Host: host}, nil
}

// WithHard returns p with the hard rules of h. The pin's exemptions belong to them, so that p cannot loosen the pin of h.
func (p Policy) WithHard(h *Policy) Policy {
	p.Residency, p.Pin, p.PinExempt, p.Forbid, p.Callers = h.Residency, h.Pin, h.PinExempt, h.Forbid, h.Callers
	return p
}

// CallerRule restricts requests that come from the From locations to running in the Run locations.
type CallerRule struct {
	From []string `toml:"from" json:"from"`
	Run  []string `toml:"run" json:"run"`
}

// A Term is a parsed location selector from a Policy. It sets Place, Node, or both Label and Value.
type Term struct {
	Place string // a region or a group of regions
	Node  NodeID
	Label string
	Value string
}

// ParseTerm parses a location selector from a Policy.
func ParseTerm(s string) (Term, error) {
	if id, ok := strings.CutPrefix(s, "node:"); ok {
		return Term{Node: NodeID(id)}, CheckLabel(id)
	}
	if kv, ok := strings.CutPrefix(s, "label:"); ok {
		k, v, found := strings.Cut(kv, "=")
		if !found || k == "" || v == "" {
			return Term{}, fmt.Errorf("invalid selector %q: expected label:<key>=<value>", s)
		}
		return Term{Label: k, Value: v}, nil
	}
	return Term{Place: s}, CheckLabel(s)
}

// Matches reports whether the term selects node n, using regions to resolve groups.
func (t Term) Matches(n NodeClaims, regions *Regions) bool {
	switch {
	case t.Node != "":
		return t.Node == n.ID
	case t.Label != "":
		v, ok := n.Labels[t.Label]
		return ok && v == t.Value
	case Region(t.Place) == n.Region:
		return true
	}
	return slices.Contains(regions.Groups(n.Region), t.Place)
}
