package traffic

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	// Routes count their requests in slots, which together cover the FailureWindow.
	slotTime = 20 * time.Second
	numSlots = int(FailureWindow / slotTime)

	// The functions share maxRoutes equally. A route takes about 1.5 KiB.
	maxRoutes            = 4096
	minRoutesPerFunction = 8
	maxRoutesPerFunction = 256
)

// Routes counts the symptoms of one gateway's requests, by function. The caller provides the locking.
//
// A request counts for its function, for its route, and for the group of routes that differ only in their last segment.
// The group reveals a failure of pages like /products/blue-shirt, each of which has few requests.
type Routes map[string]*functionRoutes

type functionRoutes struct {
	all      route
	byName   map[string]*route
	prunedAt int64 // a slot
}

type route struct {
	RouteCounts
	slot     int64 // the number of Slots[0]
	baseline baseline
	varies   bool // it has had a response other than its own 503
}

// RouteCounts has the recent requests of a route, a group of routes or a whole function. Nodes exchange it as JSON.
type RouteCounts struct {
	Name     string `json:"name,omitempty"`     // such as "GET /products/*"; "" for the whole function
	Withheld bool   `json:"withheld,omitempty"` // it is a route whose name must stay within the residency
	Exact    bool   `json:"exact,omitempty"`    // it is not only a group
	Worked   bool   `json:"worked,omitempty"`   // it has ever served a request

	OnlyOwn503 bool `json:"only_own_503,omitempty"` // the function itself has responded to every request with 503

	Slots       [numSlots][numSymptoms]uint32 `json:"slots"` // the slot in progress comes first
	Clients     [numSlots]slotClients         `json:"clients,omitzero"`
	LastSymptom time.Time                     `json:"last_symptom,omitzero"`
	LastFailure time.Time                     `json:"last_failure,omitzero"` // the time of the last 5xx response
}

func slotOf(t time.Time) int64 { return t.Unix() / int64(slotTime/time.Second) }

// Add counts a request. It allocates only to add or drop routes.
func (t Routes) Add(r *FinishedRequest) {
	slot := slotOf(r.Ended)
	f := t[r.Function]
	if f == nil {
		f = &functionRoutes{byName: map[string]*route{}}
		t[r.Function] = f
	}
	exact, group := f.routesOf(r, t.limit())

	judge := &f.all
	for _, narrower := range [...]*route{group, exact} {
		if narrower != nil && narrower.baseline.known {
			judge = narrower
		}
	}
	symptom := judge.baseline.symptomOf(r, judge == exact)

	for _, counted := range [...]*route{&f.all, group, exact} {
		if counted != nil {
			counted.add(r, symptom, slot)
		}
	}
}

func (t Routes) limit() int {
	return min(max(maxRoutes/len(t), minRoutesPerFunction), maxRoutesPerFunction)
}

// routesOf returns the route of a request and its group. Either may be nil.
func (f *functionRoutes) routesOf(r *FinishedRequest, limit int) (exact, group *route) {
	if r.Path == "" {
		return nil, nil
	}
	switch {
	case r.isRejected(): // a scanner must not fill the table
		limit = 0
	case !r.Outcome.IsFailure() && r.Outcome != reqctx.Abandoned: // the rest is reserved for routes in trouble
		limit = limit * 3 / 4
	}

	var buffer [routestats.MaxNameBytes]byte
	name := routestats.AppendRoute(buffer[:0], r.Method, r.Path)
	if exact = f.findOrAdd(name, limit); exact != nil {
		exact.Exact = true
	}
	if last := bytes.LastIndexByte(name, '/') + 1; last < len(name) && name[last] != '*' {
		group = f.findOrAdd(append(name[:last], '*'), limit)
	}
	return exact, group
}

func (f *functionRoutes) findOrAdd(name []byte, limit int) *route {
	found := f.byName[string(name)]
	if found == nil && len(f.byName) < limit {
		found = &route{RouteCounts: RouteCounts{Name: string(name)}}
		f.byName[found.Name] = found
	}
	return found
}

func (c *route) add(r *FinishedRequest, symptom Symptom, slot int64) {
	// A new route may be slower than the others without being slower than usual.
	if symptom == Slow && !c.baseline.known {
		symptom = NoSymptom
	}

	c.advance(slot)
	c.Slots[c.slot-slot][symptom]++
	if symptom != NoSymptom && r.Ended.After(c.LastSymptom) {
		c.LastSymptom = r.Ended
	}
	if symptom == Failed && r.Ended.After(c.LastFailure) {
		c.LastFailure = r.Ended
	}

	c.Clients[c.slot-slot].add(r)
	c.Worked = c.Worked || r.succeeded()
	c.varies = c.varies || (!r.isOwn503() && !r.Outcome.ClientLeft())
	c.OnlyOwn503 = !c.varies
	c.baseline.learn(r, c.slot)
}

func (c *route) advance(slot int64) {
	if c.slot-slot >= int64(numSlots) { // the clock was set back
		c.LastSymptom, c.LastFailure = time.Time{}, time.Time{}
	}
	advance(c.Clients[:], c.slot, slot)
	c.slot = advance(c.Slots[:], c.slot, slot)
}

// advance shifts slots until they include the wanted one, and returns the new number of the first. Requests arrive slightly out
// of order, so the wanted slot need not be the first.
func advance[T any](slots []T, first, wanted int64) int64 {
	switch passed := wanted - first; {
	case max(passed, -passed) >= int64(len(slots)): // they were idle, or the clock was set back
		clear(slots)
	case passed > 0:
		copy(slots[passed:], slots)
		clear(slots[:passed])
	default:
		return first
	}
	return wanted
}

// totals returns the requests of the FailureWindow, and those among them that had a symptom.
func (c *route) totals(now time.Time) (sum Counts) {
	c.advance(slotOf(now))
	for i := range c.Slots {
		requests := c.requestsIn(i)
		sum.Add(Counts{requests, requests - uint64(c.Slots[i][NoSymptom])})
	}
	return sum
}

// failures returns the requests of the FailureWindow, and those among them that got a 5xx response.
func (c *RouteCounts) failures() (sum Counts) {
	for i := range c.Slots {
		sum.Add(Counts{c.requestsIn(i), uint64(c.Slots[i][Failed])})
	}
	return sum
}

func (c *RouteCounts) requestsIn(slot int) (sum uint64) {
	for _, n := range c.Slots[slot] {
		sum += uint64(n)
	}
	return sum
}

// Prune makes room in the tables that are full, at most once in a slot. It keeps the routes with many symptoms or requests.
func (t Routes) Prune(now time.Time) {
	// A rare route that fails has to outlast more popular ones until it reaches MinErrors.
	const symptomWeight = 100

	for _, f := range t {
		if len(f.byName) < t.limit()*3/4 || f.prunedAt == slotOf(now) {
			continue
		}
		f.prunedAt = slotOf(now)

		weights := make(map[string]uint64, len(f.byName))
		for name, c := range f.byName {
			sum := c.totals(now)
			weights[name] = sum.Requests + symptomWeight*sum.Errors
		}
		names := slices.SortedFunc(maps.Keys(weights), func(a, b string) int { return cmp.Compare(weights[b], weights[a]) })
		for _, name := range names[t.limit()/2:] {
			delete(f.byName, name)
		}
	}
}

// Symptoms returns the number of a function's requests in the FailureWindow that had a symptom.
func (t Routes) Symptoms(function string, now time.Time) uint64 {
	if f := t[function]; f != nil {
		return f.all.totals(now).Errors
	}
	return 0
}

// Counts returns the counts of a function and of its routes that had requests in the FailureWindow.
func (t Routes) Counts(function string, now time.Time) (list []RouteCounts) {
	f := t[function]
	if f == nil {
		return nil
	}
	for _, c := range slices.AppendSeq([]*route{&f.all}, maps.Values(f.byName)) {
		if c.totals(now).Requests > 0 {
			list = append(list, c.RouteCounts)
		}
	}
	return list
}

// MergeFindings adds up a function's counts from several gateways. Routes whose names are withheld stay apart.
func MergeFindings(list []RouteCounts) (merged []RouteCounts) {
	index := map[string]int{}
	for _, c := range list {
		if at, known := index[c.Name]; known && !c.Withheld {
			merged[at].merge(&c)
			continue
		}
		if !c.Withheld {
			index[c.Name] = len(merged)
		}
		merged = append(merged, c)
	}
	return merged
}

func (c *RouteCounts) merge(other *RouteCounts) {
	c.Exact, c.Worked = c.Exact || other.Exact, c.Worked || other.Worked
	if other.LastSymptom.After(c.LastSymptom) {
		c.LastSymptom = other.LastSymptom
	}
	if other.LastFailure.After(c.LastFailure) {
		c.LastFailure = other.LastFailure
	}

	c.OnlyOwn503 = c.OnlyOwn503 && other.OnlyOwn503
	for i := range c.Slots {
		c.Clients[i].merge(other.Clients[i])
		for symptom, n := range other.Slots[i] {
			c.Slots[i][symptom] += n
		}
	}
}
