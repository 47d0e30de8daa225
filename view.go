package perigee

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"
)

// View is an immutable snapshot of this node's knowledge of the cluster. Only package gossip replaces it, and requests
// read it with one atomic load. Its halves are separate pointers because Desired changes only on deploys, while
// Observed changes many times per second.
type View struct {
	Desired  *Desired
	Observed *Observed

	RuleChanges *RuleChanges // changes together with Desired; may be nil
}

// Desired is the cluster's desired state, computed from all signed records.
type Desired struct {
	Cluster   ClusterID
	Domain    string // functions without a route are served at <name>.<Domain>
	Functions map[string]*Function
	Regions   *Regions
	Revoked   map[NodeID]bool
	Web       map[WebName]*WebEntry         // shared TLS certificates and keys
	Secrets   map[string]map[string]*Secret // by function and secret name; the function need not exist
	Purges    map[string][]*Purge           // by function ("" = all functions), oldest first; at most MaxPurges each
	Homes     map[string][]*Home            // primary claims by function, winner first; the function need not exist
	Digest    Digest                        // digest of the record set; equal on nodes that are in sync

	// CellHomes is like Homes for further cells. A claim counts only if the function's Home.Cells lists its cell.
	CellHomes map[CellKey][]*Home

	// DeletedGroups holds the markers of the latest Raft groups that were deleted with a function, by its name, highest
	// Number first. Homes omits the claims up to that Number.
	DeletedGroups map[string][]*Home

	// EndedPreviews holds the time at which each preview expired or was removed, by function name. State that was
	// created before that time is deleted.
	EndedPreviews map[string]time.Time

	// Domains holds the hosts of customers. Hosts omits them, because there can be very many.
	Domains *Domains

	domainRoutes map[string][]routeEntry // the route of a function's domains, by function
	routes       map[string][]routeEntry // by host or wildcard, longest path first
	wildcards    map[string]string       // the wildcards among the keys of routes, by their domain
}

// Observed is the cluster's current state, from node status reports and the membership protocol.
type Observed struct {
	Self  NodeID
	Nodes map[NodeID]*Peer // this node included
	At    time.Time
}

// ByID returns the nodes in the order of their names.
func (o *Observed) ByID() []*Peer {
	return slices.SortedFunc(maps.Values(o.Nodes), func(a, b *Peer) int { return cmp.Compare(a.ID, b.ID) })
}

// ByName returns the functions in the order of their names.
func (d *Desired) ByName() []*Function {
	return slices.SortedFunc(maps.Values(d.Functions), func(a, b *Function) int { return cmp.Compare(a.Name, b.Name) })
}

// Unset lists the secrets of a manifest that have no value.
func (d *Desired) Unset(m *Manifest) (names []string) {
	for _, name := range m.SecretNames() {
		if _, s := d.SecretFor(m, name); s == nil {
			names = append(names, name)
		}
	}
	return names
}

// SecretFor returns the value of a manifest's secret, or nil, and the name under which it is stored. A preview without
// a value of its own gets the one for all previews, unless a real function has the name of that set.
func (d *Desired) SecretFor(m *Manifest, name string) (owner string, s *Secret) {
	if s = d.Secrets[m.Name][name]; s == nil && m.Environment.IsPreview() {
		if shared := PreviewSecretsOwner(m.Environment.Of); d.Functions[shared] == nil {
			return shared, d.Secrets[shared][name]
		}
	}
	return m.Name, s
}

// SecretUsers returns the functions that can get the secrets which are stored under a name.
func (d *Desired) SecretUsers(owner string) (users []*Function) {
	if fn := d.Functions[owner]; fn != nil {
		return []*Function{fn}
	}
	if production, ok := strings.CutSuffix(owner, previewSecretsSuffix); ok {
		for _, fn := range d.Functions {
			if e := fn.Live.Manifest.Environment; e.IsPreview() && e.Of == production {
				users = append(users, fn)
			}
		}
	}
	return users
}

type routeEntry struct {
	path string
	fn   *Function
}

// NewDesired returns a copy of d with an index of its functions' routes. Routes that a function lost to another
// function (Function.Contested) are omitted. The maps are shared with d, not copied.
func NewDesired(d Desired) *Desired {
	d.routes, d.wildcards = map[string][]routeEntry{}, map[string]string{}
	d.domainRoutes = map[string][]routeEntry{}
	for _, fn := range d.Functions {
		if r, ok := fn.Live.Manifest.DomainRoute(); ok {
			d.domainRoutes[fn.Name] = []routeEntry{{cmp.Or(r.Path, "/"), fn}}
		}
		for _, r := range fn.Routes(d.Domain) {
			d.routes[r.Host] = insertByPathLength(d.routes[r.Host], routeEntry{r.Path, fn})
			if domain, ok := strings.CutPrefix(r.Host, "*."); ok {
				d.wildcards[domain] = r.Host
			}
		}
	}
	return &d
}

func insertByPathLength(list []routeEntry, e routeEntry) []routeEntry {
	at := 0
	for at < len(list) && len(list[at].path) >= len(e.path) {
		at++
	}
	list = append(list, routeEntry{})
	copy(list[at+1:], list[at:])
	list[at] = e
	return list
}

// Routes returns the routes that fn serves under the cluster domain: its live manifest's routes with defaults applied,
// minus the contested ones. A private function has none.
func (fn *Function) Routes(domain string) []Route {
	if fn.Live.Manifest.Private {
		return nil
	}
	var out []Route
next:
	for _, r := range fn.Live.Manifest.FullRoutes(domain) {
		for _, x := range fn.Contested {
			if x.Route == r {
				continue next
			}
		}
		out = append(out, r)
	}
	return out
}

// FullRoutes returns the routes that a manifest asks for, with defaults filled in.
func (m *Manifest) FullRoutes(domain string) []Route {
	routes := m.Routes
	if len(routes) == 0 {
		routes = []Route{{}}
	}
	out := make([]Route, len(routes))
	for i, r := range routes {
		if r.Host == "" {
			r.Host = m.Name + "." + domain
		}
		if r.Path == "" {
			r.Path = "/"
		}
		out[i] = Route{Host: r.Host, Path: r.Path} // the other fields are irrelevant to route ownership
	}
	return out
}

// Lookup returns the function that serves a request for host (lower case, without a port or a
// trailing dot) and path, or nil. The longest matching path prefix wins; a prefix matches whole
// segments only, so "/api" matches "/api" and "/api/x" but not "/apis".
func (d *Desired) Lookup(host, path string) *Function {
	if strings.HasPrefix(host, "*") {
		return nil // a request cannot name the wildcard itself
	}

	for _, e := range d.routesAt(host) {
		rest, ok := strings.CutPrefix(path, e.path)
		if ok && (rest == "" || rest[0] == '/' || e.path[len(e.path)-1] == '/') {
			return e.fn
		}
	}
	return nil
}

// At returns the function of each route on host. A function may appear more than once.
func (d *Desired) At(host string) iter.Seq[*Function] {
	return func(yield func(*Function) bool) {
		for _, e := range d.routesAt(host) {
			if !yield(e.fn) {
				return
			}
		}
	}
}

// Hosts returns all hosts and wildcards that have a route, in unspecified order.
func (d *Desired) Hosts() iter.Seq[string] { return maps.Keys(d.routes) }

// HasHost reports whether host has a route or is a verified domain. Certificates are issued only for such hosts.
func (d *Desired) HasHost(host string) bool { return len(d.routesAt(host)) > 0 }

// RouteHost returns the wildcard whose routes serve host, or else host itself. As in a certificate, a wildcard stands
// for one label. A host that has a route of its own never uses a wildcard's, not even for other paths.
func (d *Desired) RouteHost(host string) string {
	if len(d.wildcards) == 0 || len(d.routes[host]) > 0 {
		return host
	}

	label, domain, _ := strings.Cut(host, ".")
	if wildcard, ok := d.wildcards[domain]; ok && CheckLabel(label) == nil {
		return wildcard
	}
	return host
}
