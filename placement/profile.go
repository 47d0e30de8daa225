package placement

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Profile describes the round trips that a function's routes make to their data. It contains paths and host names, so it
// must stay within the function's residency; see Anonymous. It is immutable once it is in use.
type Profile struct {
	Routes []RouteProfile `json:"routes"`

	// Distances holds the round-trip time from nodes to each destination, or Unreachable.
	Distances map[string]map[perigee.NodeID]time.Duration `json:"distances,omitempty"`
	// Blocked holds, for a host, the nodes that cannot connect to it although others can.
	Blocked map[string][]perigee.NodeID `json:"blocked,omitempty"`
	// Primary is the node to which the distances of OwnState were measured.
	Primary perigee.NodeID `json:"primary,omitempty"`

	// CallFreePages has the sorted hashes of the pages that are known to call none of the RestrictingCallees.
	CallFreePages []uint64 `json:"call_free_pages,omitempty"`
	// CallFreeShare is their share of the requests, from 0 to 1.
	CallFreeShare float64 `json:"call_free_share,omitempty"`
}

// RouteProfile describes the requests with one method and path pattern. If they differ by class, the route has one
// RouteProfile for each class, followed by one for all other requests.
type RouteProfile struct {
	Name  string                     `json:"name"`            // such as "GET /products/*"
	Rates map[perigee.Region]float64 `json:"rates,omitempty"` // requests per second, by entry region
	Trips []RoundTrips               `json:"trips,omitempty"`

	Class    RouteClass `json:"class,omitzero"`     // zero for the requests whose class has no entry
	Requests float64    `json:"requests,omitempty"` // how many requests Trips represents
	Variance float64    `json:"variance,omitempty"` // of one request's round trips, summed over Trips

	WriteLocks float64 `json:"write_locks,omitempty"` // the share of the requests that have a write transaction, from 0 to 1
}

// RouteClass identifies the requests of a route that are counted together.
type RouteClass struct {
	Host        string         `json:"host,omitempty"`        // empty for the hosts that have no entry
	From        perigee.Region `json:"from,omitempty"`        // the entry region
	Credentials bool           `json:"credentials,omitempty"` // the requests have a cookie, an authorization or an API key
}

// label returns the name with the class, except for its region.
func (r *RouteProfile) label() string {
	if r.Class == (RouteClass{}) {
		return r.Name
	}
	class := cmp.Or(r.Class.Host, "other hosts")
	if r.Class.Credentials {
		class += ", credentials"
	}
	return r.Name + " (" + class + ")"
}

// RoundTrips counts a route's sequential round trips to one destination, or to several that it calls concurrently.
type RoundTrips struct {
	To    []string `json:"to"`    // "host:NAME:PORT", "fn:NAME", or one of the destinations below
	Count float64  `json:"count"` // mean per request
}

func (t RoundTrips) isQuorum() bool {
	return len(t.To) == 1 && strings.HasPrefix(t.To[0], QuorumPrefix)
}

func (t RoundTrips) isToPrimary() bool {
	return slices.Contains(t.To, OwnState) || slices.Contains(t.To, OwnObjects)
}

func (t RoundTrips) isOnlyToObjects() bool {
	return !slices.ContainsFunc(t.To, func(to string) bool { return !strings.HasPrefix(to, ObjectsPrefix) })
}

// regionOfDestination returns the region that a destination names, if it names one.
func regionOfDestination(to string) (perigee.Region, bool) {
	name, ok := strings.CutPrefix(to, ObjectsPrefix)
	if !ok {
		name, ok = strings.CutPrefix(to, QueuePrefix)
	}
	return perigee.Region(name), ok && to != OwnObjects
}

const (
	// OwnState is the destination of a function's requests to its own stores and queues, which is their primary.
	OwnState = "state"
	// ObjectsPrefix and a region are the destination of calls to the Durable Objects there.
	ObjectsPrefix = "objects:"
	// OwnObjects is the destination of calls to the Durable Objects at the function's own primary.
	OwnObjects = ObjectsPrefix + "primary"
	// QueuePrefix and a region are the destination of messages to another function, whose primary is there.
	QueuePrefix = "queue:"
	// QuorumPrefix and a node's name are the destination of the rounds in which the primary waits for that replica. They take
	// equally long wherever the route runs, so they add to its time but never make it move.
	QuorumPrefix = "replica:"
	// Unreachable is the distance of a destination to which a node cannot connect.
	Unreachable time.Duration = -1
)

// minRoundTripsToFollow is the number of round trips from which a route follows its data. Forwarding a request costs one
// itself, so a route with only one has nothing to gain.
const minRoundTripsToFollow = 1.25

// minRoundTripsToStay is the number below which a route stops following its data.
const minRoundTripsToStay = 1.05

// A route stays at the primary from minWriteLocksToStay on, and until its share falls below half of that.
const minWriteLocksToStay = 0.2

// Sequential reports whether the route makes enough round trips to be faster near its data.
func (r *RouteProfile) Sequential() bool { return r.roundTrips() >= minRoundTripsToFollow }

func (r *RouteProfile) roundTrips() (sum float64) {
	for _, t := range r.Trips {
		if !t.isQuorum() {
			sum += t.Count
		}
	}
	return sum
}

// Hysteresis: a measurement replaces its predecessor only if it differs by both of these amounts.
const (
	minCountChange            = 0.1
	minRelativeCountChange    = 0.15
	minDistanceChange         = 5 * time.Millisecond
	minRelativeDistanceChange = 0.2
)

// SameDistance reports whether two measurements of a distance differ only by jitter.
func SameDistance(old, now time.Duration) bool {
	if old == Unreachable || now == Unreachable {
		return old == now
	}
	return (now - old).Abs() < max(minDistanceChange, time.Duration(minRelativeDistanceChange*float64(old)))
}

// Settle restores each value of old, which may be nil, that has changed only slightly in p. Routes and replicas
// therefore stay where they are while the measurements fluctuate, even if two regions are almost equally good.
func (p *Profile) Settle(old *Profile) {
	if old == nil {
		return
	}
	type key struct {
		name  string
		class RouteClass
	}
	before := make(map[key]*RouteProfile, len(old.Routes))
	for i, r := range old.Routes {
		before[key{r.Name, r.Class}] = &old.Routes[i]
	}
	for i, r := range p.Routes {
		p.Routes[i].settle(cmp.Or(before[key{r.Name, r.Class}], before[key{name: r.Name}], &RouteProfile{}))
	}
	for to, distances := range p.Distances {
		for id, d := range distances {
			if was, ok := old.Distances[to][id]; ok && SameDistance(was, d) {
				distances[id] = was
			}
		}
	}
}

// settle keeps the earlier counts as long as chance explains the difference. It also keeps their sum on the same side of
// minRoundTripsToFollow until the evidence is clear.
func (r *RouteProfile) settle(old *RouteProfile) {
	measured, standardError := r.roundTrips(), math.Sqrt(r.Variance/max(1, r.Requests-1))
	noise := 3 * standardError
	if (old.WriteLocks >= minWriteLocksToStay && r.WriteLocks >= minWriteLocksToStay/2) || math.Abs(r.WriteLocks-old.WriteLocks) < minWriteLocksToStay/4 {
		r.WriteLocks = old.WriteLocks
	}
	for i := range r.Trips {
		t := &r.Trips[i]
		if whole := math.Round(t.Count); whole > 0 && math.Abs(t.Count-whole) < minCountChange/2 && r.Variance < 1 {
			t.Count = whole // the connection setup of the first requests has worn off
			continue
		}
		for _, was := range old.Trips {
			if slices.Equal(was.To, t.To) && math.Abs(t.Count-was.Count) < max(minCountChange, minRelativeCountChange*was.Count, noise) {
				t.Count = was.Count
			}
		}
	}
	switch {
	case old.Sequential() == r.Sequential():
	case old.Sequential() && (measured > minRoundTripsToStay || measured+noise > minRoundTripsToFollow):
		r.scaleTo(minRoundTripsToFollow + 1e-9) // rounding must not take the sum below it
	case r.Sequential() && measured-2*standardError < minRoundTripsToStay:
		r.scaleTo(1)
	}
}

func (r *RouteProfile) scaleTo(roundTrips float64) {
	if sum := r.roundTrips(); sum > 0 {
		for i, t := range r.Trips {
			if !t.isQuorum() {
				r.Trips[i].Count *= roundTrips / sum
			}
		}
	}
}

// Anonymous returns a copy with numbers in place of routes and destinations. It leads to the same plans.
func (p *Profile) Anonymous() *Profile {
	if p == nil {
		return nil
	}
	out := &Profile{Routes: []RouteProfile{}, Distances: map[string]map[perigee.NodeID]time.Duration{}, Primary: p.Primary}
	out.CallFreeShare = p.CallFreeShare
	names := map[string]string{OwnState: OwnState, OwnObjects: OwnState}
	for i, r := range p.Routes {
		hidden := RouteProfile{Name: "route " + strconv.Itoa(i+1), Rates: r.Rates}
		for _, t := range r.Trips {
			if t.isQuorum() {
				hidden.Trips = append(hidden.Trips, t)
				continue
			}
			to := make([]string, len(t.To))
			for k, name := range t.To {
				if _, ok := regionOfDestination(name); ok {
					names[name] = name
				} else if names[name] == "" {
					names[name] = "destination " + strconv.Itoa(len(names))
				}
				to[k] = names[name]
				if name == OwnObjects {
					name = OwnState
				}
				out.Distances[to[k]] = p.Distances[name]
			}
			hidden.Trips = append(hidden.Trips, RoundTrips{To: to, Count: t.Count})
		}
		out.Routes = append(out.Routes, hidden)
	}
	for name, nodes := range p.Blocked {
		if names[name] == "" {
			continue
		}
		if out.Blocked == nil {
			out.Blocked = map[string][]perigee.NodeID{}
		}
		out.Blocked[names[name]] = nodes
	}
	return out
}
