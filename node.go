package perigee

import (
	_ "embed"
	"encoding/csv"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// NodeClaims holds the attributes in a node's certificate. The cluster CA signs them, so a node cannot forge its
// location.
type NodeClaims struct {
	ID     NodeID            `json:"id"`
	Region Region            `json:"region"`
	Zone   string            `json:"zone,omitempty"` // failure domain within the region; empty = unknown
	Labels map[string]string `json:"labels,omitempty"`
	Roles  []Role            `json:"roles,omitempty"`
}

// A Role is an additional permission granted by a node's certificate.
type Role string

// RoleSigner lets a node issue node certificates and record the redemption of tokens.
const RoleSigner Role = "signer"

// RoleIssuer lets a node order TLS certificates from a public CA and distribute them to the nodes that serve those
// hosts.
const RoleIssuer Role = "issuer"

// HasRole reports whether the certificate carries the role.
func (n NodeClaims) HasRole(r Role) bool { return slices.Contains(n.Roles, r) }

// NodeState is a node's liveness according to the membership protocol.
type NodeState string

// The states of a node.
const (
	NodeAlive   NodeState = "alive"
	NodeSuspect NodeState = "suspect" // missed recent probes; still routed to if its links work
	NodeLeft    NodeState = "left"    // left gracefully
	NodeDead    NodeState = "dead"    // declared failed after not responding
)

// Row is the status that a node gossips about itself, signed with its key. Only that node writes it, and the highest
// (Incarnation, Seq) wins. It is never stored on disk.
type Row struct {
	Node        NodeID                `json:"node"`
	Incarnation uint64                `json:"incarnation"` // Unix milliseconds of the node's start
	Seq         uint64                `json:"seq"`         // incremented on every change
	Addr        netip.AddrPort        `json:"addr"`        // advertised mesh address
	HTTPS       string                `json:"https,omitempty"`
	Version     string                `json:"version"`
	Manifests   uint32                `json:"manifests,omitempty"` // feature level of the node's release
	Draining    bool                  `json:"draining,omitempty"`
	Full        bool                  `json:"full,omitempty"` // disk is full: serves its existing bundles but accepts no new ones
	Revisions   map[RevisionID]Warmth `json:"revisions,omitempty"`
	Canaries    map[RevisionID]Canary `json:"trials,omitempty"` // canary state of revisions that have not passed on this node
	Load        Load                  `json:"load"`
	ClockOff    Offset                `json:"clock_off,omitempty"` // clock lag behind the peers' median, in 100 ms steps; negative = ahead
	Memory      Bytes                 `json:"memory,omitempty"`    // memory available to guests; 0 = not reported
	Near        map[string]uint32     `json:"near,omitempty"`      // RTT in microseconds to each host that a placement.near setting names
	Traffic     map[string]Traffic    `json:"traffic,omitempty"`   // by function; omits idle ones and, if there are many, the least busy
	Optional    map[string][]Optional `json:"optional,omitempty"`  // by function: demand-driven replicas chosen by this node, best first
	Sealing     []byte                `json:"sealing,omitempty"`   // X25519 public key for encrypting data to this node
	Twin        string                `json:"twin,omitempty"`      // address of another machine using this node's key, from a copied data directory
	Digest      Digest                `json:"digest"`              // digest of its desired-state records; equal digests mean equal state
	Collects    uint8                 `json:"collects,omitempty"`  // version of its record garbage collection rules; only release 0.10 reads it

	Splits map[RevisionID]SplitReport `json:"splits,omitempty"` // traffic splits, by candidate revision

	// BundleRoom is the size of the largest new bundle that fits on the disk. It is 0 unless one has recently been too large.
	BundleRoom Bytes `json:"bundle_room,omitempty"`

	Containers ContainerSupport `json:"containers,omitzero"` // the containers that the node can run; zero = none

	Public     []netip.AddrPort  `json:"public,omitempty"`     // where clients reach HTTPS, one per IP version; empty = derived from HTTPS and Addr
	Checks     map[string]string `json:"checks,omitempty"`     // by public address of another gateway: why it fails, or "" if it works
	DNS        string            `json:"dns,omitempty"`        // listen address of the name server; "" = none
	Zones      map[string]uint32 `json:"zones,omitempty"`      // the name server's zones, each with a checksum of its configured records
	Wildcard   bool              `json:"wildcard,omitempty"`   // the name server asks for a wildcard certificate for the cluster's domain
	Challenges map[string]string `json:"challenges,omitempty"` // by domain: the TXT value of this issuer's pending dns-01 challenge

	Gateway GatewayStatus     `json:"gateway,omitzero"`
	Probes  map[string]string `json:"probes,omitempty"` // like Checks, by service of a node; DNS answers do not depend on them

	// Stopped lists the warm revisions of container functions that have no running instance. Each value is the expected
	// duration of a start, in milliseconds.
	Stopped map[RevisionID]uint32 `json:"stopped,omitempty"`

	// Objects has what other nodes need to know to place Durable Objects. A key is FUNCTION or FUNCTION/NAMESPACE.
	Objects map[string]ObjectFlags `json:"objects,omitempty"`
}

// GatewayStatus describes how clients reach a node.
type GatewayStatus struct {
	Leaving    bool `json:"leaving,omitempty"`    // it is about to drain, and waits for its address to expire from DNS caches
	Unlisted   bool `json:"unlisted,omitempty"`   // it joined behind NAT and has no public address, so DNS never names it
	Translated bool `json:"translated,omitempty"` // a public address belongs to a router or a load balancer
	Proxied    bool `json:"proxied,omitempty"`    // its settings name a proxy in front of it
	HTTP3      bool `json:"http3,omitempty"`      // it advertises HTTP/3
	Port80     bool `json:"port80,omitempty"`     // it serves plain HTTP on port 80
}

// ObjectFlags describes the Durable Objects of a function or a class on one node.
type ObjectFlags uint16

// The first four flags describe a function, and the others a class.
const (
	ObjectsActive     ObjectFlags = 1 << iota // they have been called recently
	ObjectsCrowded                            // they use most of the memory that they may have
	ObjectsOverloaded                         // one has recently been unable to start
	ObjectsPinned                             // the node is the primary, and an operator has chosen the primary's place
	ObjectsMeasured                           // the node has counted their own calls
	ObjectsBound                              // those calls make them faster at the primary than near their users
)

// Traffic is a function's recent load on one node. The values rise within seconds and decay over about a minute.
type Traffic struct {
	Asked uint32 `json:"asked" cbor:"1,keyasint,omitempty"` // client requests per second entering at this node, in hundredths
	Busy  uint32 `json:"busy" cbor:"2,keyasint,omitempty"`  // concurrent requests running on this node, in hundredths
	Slots uint32 `json:"slots" cbor:"3,keyasint,omitempty"` // concurrent request capacity; 0 = the function does not run here
}

// Optional is a replica added because of traffic, without being required by a placement rule.
type Optional struct {
	Node NodeID `json:"node" cbor:"1,keyasint"`
	Gain uint32 `json:"gain" cbor:"2,keyasint,omitempty"` // total client latency saved, in milliseconds per second
}

// Peer describes one node in the View: its certificate claims, its status and its liveness.
type Peer struct {
	NodeClaims
	Row
	State   NodeState `json:"state"`
	Expires time.Time `json:"expires"` // expiry of the node's certificate
}

// Warmth is how ready a node is to serve a revision.
type Warmth uint8

// Warmth levels, from least to most ready.
const (
	Absent Warmth = iota // the node does not have the bundle
	Held                 // the bundle is on disk and has passed validation
	Warm                 // compiled and loaded
)

// String returns the level's name.
func (w Warmth) String() string {
	switch w {
	case Held:
		return "held"
	case Warm:
		return "warm"
	}
	return "absent"
}

// Canary is the state of a revision's canary run on one node.
type Canary uint8

// Canary states.
const (
	CanaryNone   Canary = iota // the revision passed its canary checks, or the node does not know it
	Untried                    // stored or being fetched, but not yet run
	Trying                     // running under observation
	CanaryFailed               // crashed the node or failed its health check, so it is disabled on this node
)

// Load is the utilization that a node reports in its Row and with every response to a peer.
type Load struct {
	InFlight int32 `json:"inflight"` // requests running or queued
	Slots    int32 `json:"slots"`    // concurrent request capacity

	// Service is the median request duration in microseconds, or 0 if unknown. It is omitted from the Row because it
	// varies by function.
	Service uint32 `json:"service,omitempty"`
}

// Routable reports whether requests may be sent to the node at all.
func (p *Peer) Routable() bool {
	return !p.Draining && (p.State == NodeAlive || p.State == NodeSuspect)
}

// RegionInfo describes a region.
type RegionInfo struct {
	Code    Region   `json:"code"`
	City    string   `json:"city"`
	Country string   `json:"country"` // ISO 3166-1 alpha-2
	Point   Point    `json:"point"`
	Groups  []string `json:"groups"` // groups that contain this region, such as "eu"
}

// Regions is an immutable catalogue of regions, by code.
type Regions struct {
	byCode map[Region]RegionInfo
	groups map[string]bool
}

//go:embed configs/regions.csv
var builtinRegionsCSV string

// BuiltinRegions returns the default catalogue of common metro codes. Groups are continents: "eu" is Europe, while the
// European Union is "eu27".
var BuiltinRegions = sync.OnceValue(func() *Regions {
	r := csv.NewReader(strings.NewReader(builtinRegionsCSV))
	r.Comment = '#'
	rows, err := r.ReadAll()
	if err != nil {
		panic(fmt.Sprintf("perigee: regions.csv: %v", err)) // embedded at build time
	}
	var infos []RegionInfo
	for _, row := range rows[1:] {
		lat, errLat := strconv.ParseFloat(row[3], 64)
		lon, errLon := strconv.ParseFloat(row[4], 64)
		if errLat != nil || errLon != nil {
			panic("perigee: regions.csv: bad coordinates of " + row[0])
		}
		infos = append(infos, RegionInfo{Region(row[0]), row[1], row[2], Point{lat, lon}, strings.Fields(row[5])})
	}
	return NewRegions(infos)
})

// Equal reports whether two catalogues have the same entries.
func (c *Regions) Equal(other *Regions) bool {
	if c == nil || other == nil {
		return c == other
	}
	return c == other || maps.EqualFunc(c.byCode, other.byCode, func(a, b RegionInfo) bool {
		return a.Code == b.Code && a.City == b.City && a.Country == b.Country && a.Point == b.Point && slices.Equal(a.Groups, b.Groups)
	})
}

// NewRegions builds a catalogue. A later entry replaces an earlier one of the same code.
func NewRegions(infos []RegionInfo) *Regions {
	c := &Regions{byCode: make(map[Region]RegionInfo, len(infos)), groups: map[string]bool{}}
	for _, info := range infos {
		c.byCode[info.Code] = info
	}
	for _, info := range c.byCode {
		for _, g := range info.Groups {
			c.groups[g] = true
		}
	}
	return c
}

// With returns a copy of the catalogue with the given regions added.
func (c *Regions) With(infos ...RegionInfo) *Regions {
	return NewRegions(append(slices.Collect(maps.Values(c.byCode)), infos...))
}

// Lookup returns the catalogue entry for a region code.
func (c *Regions) Lookup(code Region) (RegionInfo, bool) {
	info, ok := c.byCode[code]
	return info, ok
}

// Groups returns the groups a region belongs to; none for an unknown region.
func (c *Regions) Groups(code Region) []string { return c.byCode[code].Groups }

// Known reports whether name is a region or a group.
func (c *Regions) Known(name string) bool {
	_, ok := c.byCode[Region(name)]
	return ok || c.groups[name]
}

// All returns the regions sorted by code.
func (c *Regions) All() []RegionInfo {
	return slices.SortedFunc(maps.Values(c.byCode), func(a, b RegionInfo) int {
		return strings.Compare(string(a.Code), string(b.Code))
	})
}

// Point is a place on the earth, in degrees; south and west are negative.
type Point struct {
	Lat float64 `json:"lat"`
	Lon float64 `json:"lon"`
}

const (
	earthRadiusKm = 6371.0088 // mean radius (IUGG)

	// Light in fibre covers about 200 km a millisecond; published round trips between cities run
	// about 1.5 times that bound, since cables do not follow great circles.
	fibreKmPerMs      = 200.0
	fibreDetourFactor = 1.5
	lastMileRTTMs     = 2.0
)

// DistanceKm returns the great-circle distance to q in kilometres (haversine formula).
func (p Point) DistanceKm(q Point) float64 {
	const rad = math.Pi / 180
	dLat, dLon := (q.Lat-p.Lat)*rad/2, (q.Lon-p.Lon)*rad/2
	h := math.Sin(dLat)*math.Sin(dLat) + math.Cos(p.Lat*rad)*math.Cos(q.Lat*rad)*math.Sin(dLon)*math.Sin(dLon)
	return 2 * earthRadiusKm * math.Asin(math.Sqrt(min(1, h)))
}

// EstimateRTT estimates the round-trip time to q from the distance, for use until a measurement is available.
func (p Point) EstimateRTT(q Point) time.Duration {
	return time.Duration(lastMileRTTMs*float64(time.Millisecond)) + FibreRTT(p.DistanceKm(q))
}

// FibreRTT estimates the round-trip time over optical fibre for a distance in kilometres, excluding last-mile
// latency.
func FibreRTT(km float64) time.Duration {
	return time.Duration(2 * km * fibreDetourFactor / fibreKmPerMs * float64(time.Millisecond))
}

// MetadataUsage describes the size of a node's copy of the cluster metadata.
type MetadataUsage struct {
	Records        int   `json:"records"`
	Bytes          Bytes `json:"bytes"`
	Max            Bytes `json:"max"`       // limit on Bytes, beyond which deploys are rejected
	Collected      int   `json:"collected"` // records garbage-collected since startup
	CollectedBytes Bytes `json:"collected_bytes"`
}

// NearerGateway describes how a node directs a client to a much nearer gateway.
type NearerGateway struct {
	Node     NodeID   `json:"node,omitempty"` // the nearer gateway; "" = there is none
	Region   Region   `json:"region,omitempty"`
	Here     Duration `json:"here,omitempty"`     // approximate RTT between the client and this node
	There    Duration `json:"there,omitempty"`    // approximate RTT between the client and the nearer gateway
	AltSvc   string   `json:"alt_svc,omitempty"`  // Alt-Svc header sent over HTTP/1 and HTTP/2, if any
	Location string   `json:"location,omitempty"` // target of the 307 redirect, if any
	Not      string   `json:"not,omitempty"`      // why the client gets no Alt-Svc header or no redirect
}
