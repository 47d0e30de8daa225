package perigee

import (
	"hash/maphash"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"
)

// Domain is a function's claim to a customer's host. The function serves the host once an issuer has verified that its
// DNS records lead to the cluster. A Domain must not be modified.
type Domain struct {
	Host     string
	Function string
	Claimed  uint64 // the timestamp of the claim's record
	Added    time.Time

	ByOperator bool // an operator has made the claim
	ByFunction bool // a node has signed it for the function
	Lost       bool // another function's claim was verified first

	DomainProgress
	Certificate *WebEntry // nil if there is none, or if it predates a restore; only its key is sealed
	Chain       [][]byte  // the DER certificates that belong to that key, leaf first
}

// DomainState says how far a domain has come.
type DomainState string

// The states of a domain.
const (
	DomainWaiting  DomainState = "waiting"  // its DNS records do not lead to the cluster
	DomainOrdering DomainState = "ordering" // it is served, but has no public certificate yet
	DomainActive   DomainState = "active"
	DomainFailing  DomainState = "failing" // the CA has refused, or the host belongs to somebody else
)

// DomainProgress is what the issuers have recorded about a domain. Its times are Unix times in microseconds.
type DomainProgress struct {
	State     DomainState `json:"state"`
	Reason    string      `json:"reason,omitempty"`     // for the customer
	Found     []string    `json:"found,omitempty"`      // the DNS records that lead elsewhere, as in "A 192.0.2.1"
	Verified  int64       `json:"verified,omitempty"`   // when the DNS records first led to the cluster; 0 = never
	AwaySince int64       `json:"away_since,omitempty"` // since when they no longer do
	Unchecked bool        `json:"unchecked,omitempty"`  // the issuer could look up neither the host nor the cluster's own domain

	Selected  string `json:"selected,omitempty"`  // another function, whose default host the domain's CNAME records name
	Limit     int    `json:"limit,omitempty"`     // the max_domains that admitted the domain; 0 = none
	Suspended int64  `json:"suspended,omitempty"` // since when it is not served, because it was admitted beyond that limit

	Failures    int      `json:"failures,omitempty"`    // consecutive failed orders
	FailedAt    int64    `json:"failed_at,omitempty"`   // the latest of them; 0 if the CA has set RetryAt
	RetryAt     int64    `json:"retry_at,omitempty"`    // when to order again after a failure
	Unreachable []NodeID `json:"unreachable,omitempty"` // the issuers that could not reach the CA

	Issued           int64 `json:"issued,omitempty"`  // when the latest certificate was obtained
	Renewed          bool  `json:"renewed,omitempty"` // it replaced one from the same CA
	RenewAt          int64 `json:"renew_at,omitempty"`
	Expires          int64 `json:"expires,omitempty"`
	NeedsReplacement bool  `json:"needs_replacement,omitempty"` // an excluded node knows the key, or the CA has changed
}

// IsOwner reports whether the claim has won its host, and is not suspended. A route still takes precedence.
func (d *Domain) IsOwner() bool { return d.Verified != 0 && !d.Lost && d.Suspended == 0 }

// YieldsTo reports whether a function's claim may take the host from this one. An operator may add a domain against its
// CNAME record, so only an operator can move such a domain.
func (d *Domain) YieldsTo(function string, byOperator bool) bool {
	return d.Selected == function && (byOperator || !d.ByOperator)
}

// Deadline returns when a domain is removed unless it comes to be served again, or the zero time. A domain that has worked
// gets longer, because the cluster may have been restored on other addresses.
func (d *Domain) Deadline() time.Time {
	const day = 24 * time.Hour
	switch {
	case d.Unchecked:
		return time.Time{}
	case d.Suspended != 0:
		return time.UnixMicro(d.Suspended).UTC().Truncate(time.Second).Add(7 * day)
	case !d.IsOwner():
		return d.Added.Add(7 * day)
	case d.AwaySince == 0:
		return time.Time{}
	}

	deadline := max(d.AwaySince+(30*day).Microseconds(), d.Expires+(7*day).Microseconds())
	return time.UnixMicro(deadline).UTC().Truncate(time.Second)
}

// domainShards is chosen so that a change copies about 40 of 10,000 hosts.
const domainShards = 256

var domainSeed = maphash.MakeSeed()

// Domains is an immutable set of domains. A changed copy shares most of its memory with the original. Nil is the empty
// set.
type Domains struct {
	shards [domainShards]*domainShard
	counts map[string]DomainCounts // by function
}

type domainShard struct{ claims map[string][]*Domain } // by host

// DomainCounts has the number of a function's domains in each state.
type DomainCounts struct {
	Total, Verified      int
	Waiting, Failing     int
	Unchecked, Suspended int
}

func shardOf(host string) uint64 { return maphash.String(domainSeed, host) % domainShards }

func (s *Domains) shard(i uint64) map[string][]*Domain {
	if s == nil || s.shards[i] == nil {
		return nil
	}
	return s.shards[i].claims
}

// Claims returns the claims to a host. The owner comes first, and the others follow by age.
func (s *Domains) Claims(host string) []*Domain {
	if s == nil {
		return nil
	}
	return s.shard(shardOf(host))[host]
}

// Owner returns the claim that has won a host, or nil.
func (s *Domains) Owner(host string) *Domain {
	if claims := s.Claims(host); len(claims) > 0 && claims[0].IsOwner() {
		return claims[0]
	}
	return nil
}

// Find returns a function's claim to a host, or nil.
func (s *Domains) Find(function, host string) *Domain {
	claims := s.Claims(host)
	if i := slices.IndexFunc(claims, func(d *Domain) bool { return d.Function == function }); i >= 0 {
		return claims[i]
	}
	return nil
}

// Counts returns the counts of each function that has domains. The caller must not modify the result.
func (s *Domains) Counts() map[string]DomainCounts {
	if s == nil {
		return nil
	}
	return s.counts
}

// All returns all claims, in unspecified order.
func (s *Domains) All() iter.Seq[*Domain] {
	return func(yield func(*Domain) bool) {
		for i := range uint64(domainShards) {
			for _, claims := range s.shard(i) {
				for _, d := range claims {
					if !yield(d) {
						return
					}
				}
			}
		}
	}
}

// ChangedSince returns the hosts whose claims may differ from those in an earlier set. It skips the memory that the two
// share.
func (s *Domains) ChangedSince(earlier *Domains) (hosts []string) {
	if s == earlier {
		return nil
	}

	for i := range uint64(domainShards) {
		if s != nil && earlier != nil && s.shards[i] == earlier.shards[i] {
			continue
		}
		now, before := s.shard(i), earlier.shard(i)
		for host, claims := range now {
			if !slices.Equal(claims, before[host]) {
				hosts = append(hosts, host)
			}
		}
		for host := range before {
			if now[host] == nil {
				hosts = append(hosts, host)
			}
		}
	}
	return hosts
}

// With returns a copy in which the claims to some hosts are replaced. An empty list removes a host.
func (s *Domains) With(changes map[string][]*Domain) *Domains {
	if len(changes) == 0 {
		return s
	}

	next := &Domains{counts: map[string]DomainCounts{}}
	if s != nil {
		next.shards = s.shards
		maps.Copy(next.counts, s.counts)
	}

	var isCopied [domainShards]bool
	for host, claims := range changes {
		i := shardOf(host)
		if !isCopied[i] {
			isCopied[i] = true
			next.shards[i] = &domainShard{map[string][]*Domain{}}
			maps.Copy(next.shards[i].claims, s.shard(i))
		}

		shard := next.shards[i].claims
		next.count(shard[host], -1)
		next.count(claims, 1)
		shard[host] = claims
		if len(claims) == 0 {
			delete(shard, host)
		}
	}

	if len(next.counts) == 0 {
		return nil
	}
	return next
}

func (s *Domains) count(claims []*Domain, step int) {
	for _, d := range claims {
		c := s.counts[d.Function]
		c.Total += step
		if d.IsOwner() {
			c.Verified += step
		}
		if d.Unchecked {
			c.Unchecked += step
		}
		if d.Suspended != 0 {
			c.Suspended += step
		}

		switch {
		case d.Lost || d.State == DomainFailing || d.Failures > 0:
			c.Failing += step
		case d.State == DomainWaiting:
			c.Waiting += step
		}

		s.counts[d.Function] = c
		if c.Total == 0 {
			delete(s.counts, d.Function)
		}
	}
}

// DomainRoute returns the route that a function's domains imitate: its first one that does not redirect.
func (m *Manifest) DomainRoute() (route Route, ok bool) {
	if m.Private || m.Environment.IsPreview() {
		return Route{}, false
	}
	if i := slices.IndexFunc(m.Routes, func(r Route) bool { return r.Redirect == "" }); i >= 0 {
		return m.Routes[i], true
	}
	return Route{}, len(m.Routes) == 0
}

// HasRoute reports whether a manifest's route serves host, as opposed to a domain.
func (d *Desired) HasRoute(host string) bool { return len(d.routes[d.RouteHost(host)]) > 0 }

// ServedDomain returns the domain that serves host, or nil.
func (d *Desired) ServedDomain(host string) *Domain {
	owner := d.Domains.Owner(host)
	if owner == nil || d.HasRoute(host) || d.domainRoutes[owner.Function] == nil {
		return nil
	}
	return owner
}

// routesAt returns the routes of a host, which come from manifests or else from a domain.
func (d *Desired) routesAt(host string) []routeEntry {
	if routes := d.routes[d.RouteHost(host)]; len(routes) > 0 {
		return routes
	}
	if owner := d.Domains.Owner(host); owner != nil {
		return d.domainRoutes[owner.Function]
	}
	return nil
}

// A WebItem is a kind of TLS data that nodes share in order to serve HTTPS.
type WebItem string

// Kinds of shared TLS data.
const (
	WebCertificate WebItem = "certificate" // a chain from a public CA and its key
	WebAccount     WebItem = "account"     // the ACME account with that CA
	WebTickets     WebItem = "tickets"     // keys of TLS session tickets
	WebOrders      WebItem = "orders"      // when certificates were ordered
)

// WebName identifies an item of shared TLS data.
type WebName struct {
	Item WebItem
	Name string // certificates and orders: host or "*.domain"; account: CA URL; tickets: host or AllHosts
}

// AllHosts names the session ticket keys of hosts for which any node may terminate TLS.
const AllHosts = "*"

// WebEntry is an item of shared TLS data, encrypted to the nodes that may use it.
type WebEntry struct {
	WebName
	Version uint64
	Expires time.Time // zero = never
	Created time.Time
	By      NodeID // the issuer that wrote it
	Sealed  []byte // encrypted envelope (see package identity); must not be modified
}

// CertificateFor returns the shared certificate for a lowercase host without a port. It prefers an exact match to a
// wildcard, and returns nil if there is neither.
func (d *Desired) CertificateFor(host string) *WebEntry {
	// A domain never uses a wildcard, whose key is not bound by its residency.
	if domain := d.ServedDomain(host); domain != nil {
		return domain.Certificate
	}

	// A host that has passed to a wildcard route may have left a certificate behind, which is no longer renewed.
	if e := d.Web[WebName{WebCertificate, d.SubjectFor(host)}]; e != nil {
		return e
	}
	if _, domain, ok := strings.Cut(host, "."); ok {
		return d.Web[WebName{WebCertificate, "*." + domain}]
	}
	return nil
}

// SubjectFor returns the name for which a certificate is issued to serve host. All hosts that a wildcard stands for share
// one, so that clients cannot cause work by inventing names.
func (d *Desired) SubjectFor(host string) string {
	routeHost, subdomain := d.CutSubdomain(host)
	switch {
	case subdomain == "" || strings.HasPrefix(routeHost, "*."):
		return routeHost
	case !strings.Contains(d.Domain, "."): // clients reject a wildcard for a top-level domain, such as localhost
		return host
	}
	return "*." + d.Domain
}

// NeedsCertificate reports whether a certificate for a host or a wildcard would serve any route.
func (d *Desired) NeedsCertificate(subject string) bool {
	return d.HasHost(subject) || (len(d.labeledPreviews) > 0 && subject == "*."+d.Domain)
}

// FunctionsAt returns the functions routed on a host or, for "*.domain", on any direct subdomain.
func (d *Desired) FunctionsAt(name string) (list []*Function) {
	domain, wild := strings.CutPrefix(name, "*.")
	if !wild {
		for _, r := range d.routes[name] {
			list = append(list, r.fn)
		}
		return list
	}

	for host, routes := range d.routes {
		if !DirectlyBelow(host, domain) {
			continue
		}
		for _, r := range routes {
			list = append(list, r.fn)
		}
	}
	return list
}

// DirectlyBelow reports whether host is a direct subdomain of domain.
func DirectlyBelow(host, domain string) bool {
	label, rest, ok := strings.Cut(host, ".")
	return ok && label != "" && rest == domain
}
