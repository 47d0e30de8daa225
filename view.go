package perigee

import (
	"cmp"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strconv"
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
	Primaries map[string][]*Primary         // primary claims by function, winner first; the function need not exist
	Digest    Digest                        // digest of the record set; equal on nodes that are in sync

	// CellPrimaries is like Primaries for further cells. A claim counts only if the function's Primary.Cells lists its cell.
	CellPrimaries map[CellKey][]*Primary

	// DeletedGroups holds the markers of the latest Raft groups that were deleted with a function, by its name, highest
	// Number first. Primaries omits the claims up to that Number.
	DeletedGroups map[string][]*Primary

	// EndedPreviews holds the time at which each preview expired or was removed, by function name. State that was
	// created before that time is deleted.
	EndedPreviews map[string]time.Time

	// Domains holds the hosts of customers. Hosts omits them, because there can be very many.
	Domains *Domains

	domainRoutes map[string][]routeEntry // the route of a function's domains, by function
	routes       map[string][]routeEntry // by host or wildcard, longest path first
	wildcards    map[string]string       // the wildcards among the keys of routes, by their domain

	labeledPreviews map[string]*Function // the previews that serve LABEL--PREVIEW.DOMAIN, by name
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
	d.domainRoutes, d.labeledPreviews = map[string][]routeEntry{}, map[string]*Function{}
	for _, fn := range d.Functions {
		if r, ok := fn.Live.Manifest.DomainRoute(); ok {
			d.domainRoutes[fn.Name] = []routeEntry{{cmp.Or(r.Path, "/"), fn}}
		}
		for _, r := range fn.Routes(d.Domain) {
			d.routes[r.Host] = insertByPathLength(d.routes[r.Host], routeEntry{r.Path, fn})
			if domain, ok := strings.CutPrefix(r.Host, "*."); ok {
				d.wildcards[domain] = r.Host
			}
			if fn.Live.Manifest.PreviewLabels {
				d.labeledPreviews[fn.Name] = fn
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

// RouteHost returns the wildcard or the preview's host whose routes serve host, or else host itself. As in a certificate, a
// wildcard stands for one label. A host that has a route of its own never uses a wildcard's, not even for other paths.
func (d *Desired) RouteHost(host string) string {
	routeHost, _ := d.CutSubdomain(host)
	return routeHost
}

// CutSubdomain is like RouteHost, and also returns the part of host that the wildcard stands for, or "".
func (d *Desired) CutSubdomain(host string) (routeHost, subdomain string) {
	if len(d.wildcards)+len(d.labeledPreviews) == 0 || len(d.routes[host]) > 0 {
		return host, ""
	}

	label, domain, _ := strings.Cut(host, ".")
	if CheckLabel(label) != nil {
		return host, ""
	}
	if domain == d.Domain {
		if subdomain, preview := d.cutPreview(label); preview != nil && !d.isHostTaken(host, label, preview) {
			return host[len(subdomain)+len(PreviewLabelSeparator):], subdomain
		}
	}
	if wildcard, ok := d.wildcards[domain]; ok {
		return wildcard, label
	}
	return host, ""
}

// cutPreview splits LABEL--PREVIEW. Both parts may contain the separator, so the longest name of a function decides. The
// preview is nil if that function does not serve such hosts.
func (d *Desired) cutPreview(label string) (subdomain string, preview *Function) {
	for i := 1; i < len(label); i++ {
		if name, ok := strings.CutPrefix(label[i:], PreviewLabelSeparator); ok && d.Functions[name] != nil {
			return label[:i], d.labeledPreviews[name]
		}
	}
	return "", nil
}

// isHostTaken reports whether a host of the form LABEL--PREVIEW.DOMAIN belongs to another function: as its default host, as
// its domain, or through its wildcard. Only the wildcard of the preview's own production yields.
func (d *Desired) isHostTaken(host, label string, preview *Function) bool {
	isForeign := func(e routeEntry) bool { return e.fn.Name != preview.Live.Manifest.Environment.Of }
	return d.Functions[label] != nil || len(d.Domains.Claims(host)) > 0 || slices.ContainsFunc(d.routes[d.wildcards[d.Domain]], isForeign)
}

const (
	// RuleChangeGrace is how long a node that a new hard rule excludes may take to finish its requests and hand over its
	// state. Each node measures it on its monotonic clock, from the arrival of the change.
	RuleChangeGrace = 30 * time.Second
	// ruleChangeMemory is how long a change is remembered at least, so that a command can wait for its completion.
	ruleChangeMemory = 10 * time.Minute
)

// RuleChanges is an immutable list of the changes to hard placement rules that this process has seen recently. A nil
// pointer is an empty list.
type RuleChanges struct{ list []ruleChange }

type ruleChange struct {
	function string
	before   *Policy
	at       time.Time
}

// With returns the list after the desired state has changed.
func (c *RuleChanges) With(before, after *Desired, now time.Time) *RuleChanges {
	var list []ruleChange
	if c != nil {
		list = slices.DeleteFunc(slices.Clone(c.list), func(r ruleChange) bool {
			return now.Sub(r.at) > ruleChangeMemory || after.Functions[r.function] == nil
		})
	}
	for name, fn := range after.Functions {
		if old := before.Functions[name]; old != nil && old != fn && !sameHardRules(old.Policy(), fn.Policy()) {
			list = append(list, ruleChange{name, old.Policy(), now})
		}
	}
	if len(list) == 0 {
		return nil
	}
	return &RuleChanges{list}
}

func sameHardRules(a, b *Policy) bool {
	return slices.Equal(a.Residency, b.Residency) && slices.Equal(a.Pin, b.Pin) && slices.Equal(a.PinExempt, b.PinExempt) &&
		slices.Equal(a.Forbid, b.Forbid) && reflect.DeepEqual(a.Callers, b.Callers)
}

// Has reports whether the list has a change to a function.
func (c *RuleChanges) Has(function string) bool {
	return c != nil && slices.ContainsFunc(c.list, func(r ruleChange) bool { return r.function == function })
}

// InGrace returns the policies of a function that were replaced within RuleChangeGrace.
func (c *RuleChanges) InGrace(function string, now time.Time) iter.Seq[*Policy] {
	return func(yield func(*Policy) bool) {
		if c == nil {
			return
		}
		for _, r := range c.list {
			if r.function == function && now.Sub(r.at) < RuleChangeGrace && !yield(r.before) {
				return
			}
		}
	}
}

const (
	// MaxCells limits the cells of a function, so that its CellRegistry stays a small record.
	MaxCells = 128
	// CellsPerJurisdiction is the size of each jurisdiction's range of cell numbers. The first range has no jurisdiction. The
	// name of a replica or a backup is therefore enough to tell where it may be stored.
	CellsPerJurisdiction = 1000
)

// Cell is a further Raft group of a function, which holds only Durable Objects. The function's first group is cell 0.
type Cell struct {
	Number    uint16 `json:"number"`
	Anchor    NodeID `json:"anchor"`              // the node that leads the cell whenever it can
	Region    Region `json:"region,omitempty"`    // the anchor's region, which outlasts the node
	Group     uint64 `json:"group"`               // the lowest ID that the cell's Raft group may have
	Pending   bool   `json:"pending,omitempty"`   // the cell is being created, or with Directory has retired; it takes no objects
	Directory bool   `json:"directory,omitempty"` // the cell records where the named objects of its jurisdiction are
}

// Jurisdiction returns the number of the cell's jurisdiction, or 0 if it has none.
func (c Cell) Jurisdiction() byte { return byte(c.Number / CellsPerJurisdiction) }

// CellKey identifies a cell in a cluster.
type CellKey struct {
	Function string
	Cell     uint16
}

// CellSeparator is not allowed in the name of a function, and needs no escaping in a path or a shell.
const CellSeparator = "@"

// Name returns the name of the cell's Raft group in paths, backups and commands, such as chat@3. That of cell 0 is the function's.
func (key CellKey) Name() string {
	if key.Cell == 0 {
		return key.Function
	}
	return key.Function + CellSeparator + strconv.Itoa(int(key.Cell))
}

// CellRegistry lists a function's cells other than cell 0. Cell 0 commits it, and its primary publishes it in its Primary. A
// CellRegistry is immutable, and a nil one is empty.
type CellRegistry struct {
	Version uint64 `json:"version"`         // the version rises with each change
	Cells   []Cell `json:"cells,omitempty"` // the cells are ordered by number
	Since   int64  `json:"since,omitempty"` // when the first cell was created or restored, in Unix milliseconds
	// DeletedBelow is a Primary.Number. The cells whose claims are below it were deleted with the function's objects.
	DeletedBelow uint64 `json:"deleted_below,omitempty"`
}

// All returns the cells, including the pending ones. The caller must not modify the result.
func (r *CellRegistry) All() []Cell {
	if r == nil {
		return nil
	}
	return r.Cells
}

// Ready returns the cells that may have objects.
func (r *CellRegistry) Ready() []Cell {
	return slices.DeleteFunc(slices.Clone(r.All()), func(c Cell) bool { return c.Pending })
}

// Find returns the cell with a number, which may be pending.
func (r *CellRegistry) Find(number uint16) (Cell, bool) {
	i, ok := slices.BinarySearchFunc(r.All(), number, func(c Cell, n uint16) int { return cmp.Compare(c.Number, n) })
	if !ok {
		return Cell{}, false
	}
	return r.Cells[i], true
}

// Directory returns the directory of a jurisdiction, which is recorded with the jurisdiction's first cell. It is cell 0 if the
// whole function resided in the jurisdiction at that time.
func (r *CellRegistry) Directory(jurisdiction byte) (cell uint16, recorded bool) {
	for _, c := range r.All() {
		if c.Jurisdiction() != jurisdiction || c.Pending {
			continue
		}
		if c.Directory {
			return c.Number, true
		}
		recorded = true
	}
	return 0, recorded || jurisdiction == 0
}

// With returns the next version of the registry, in which some cells are added or replaced.
func (r *CellRegistry) With(cells ...Cell) *CellRegistry {
	next := *cmp.Or(r, &CellRegistry{})
	next.Version++
	next.Cells = slices.Concat(cells, next.Cells)
	slices.SortStableFunc(next.Cells, func(a, b Cell) int { return cmp.Compare(a.Number, b.Number) })
	next.Cells = slices.CompactFunc(next.Cells, func(a, b Cell) bool { return a.Number == b.Number })
	return &next
}
