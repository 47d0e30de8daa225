package routeprofile

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const noProfile = ""

func TestNewWritesAndSomeNewPagesStartAtThePrimary(t *testing.T) {
	for _, c := range []struct {
		reads, knownGoesTo, request string
		signedIn, want              bool
	}{
		{"", placement.OwnState, "POST /notes", false, true},
		{"", placement.OwnState, "GET /home", true, true},
		{"", placement.OwnState, "GET /home", false, false},
		{"", placement.OwnState, "GET /site.css", true, false},
		{"", placement.OwnState, "GET /about", true, false},
		{"", placement.OwnState, "GET /new/home", true, true},
		{"", placement.OwnState, "GET /old/home", true, false},
		{"", database, "GET /home", true, false},
		{"", database, "POST /notes", false, true},
		{"", database, "POST /login", false, false},
		{"local", placement.OwnState, "DELETE /notes", false, true},
		{"local", noProfile, "PUT /notes", false, true},
		{"", noProfile, "GET /home", true, false},
		{"", noProfile, "OPTIONS /notes", false, false},
		{"local", placement.OwnState, "GET /home", true, false},
	} {
		if got := runsAtPrimary(shopWith(c.reads), c.knownGoesTo, c.request, c.signedIn, ""); got != c.want {
			t.Errorf("%+v: runs at the primary = %v", c, got)
		}
	}
}

func TestNewWritesOfAFunctionWithTenantsStartNearTheClient(t *testing.T) {
	m := perigee.Manifest{SQL: map[string]perigee.Database{"tenants": {Many: true}}}
	if runsAtPrimary(m, noProfile, "POST /notes", true, "syd") {
		t.Error("the write runs at the primary")
	}
}

func TestAdvanceReplicaLeavesNewPagesToThePrimary(t *testing.T) {
	for _, c := range []struct {
		reads, knownGoesTo, request string
		advanceIn                   perigee.Region
		want                        bool
	}{
		{"", noProfile, "GET /home", "syd", true},
		{"", database, "GET /home", "syd", true},
		{"", noProfile, "GET /home", "wdc", false},
		{"", noProfile, "GET /site.css", "syd", false},
		{"", noProfile, "GET /PHOTO.JPG", "syd", false},
		{"", noProfile, "GET /feed.xml", "syd", true},
		{"", noProfile, "GET /orders.data", "syd", true},
		{"", noProfile, "GET /robots.txt", "syd", false},
		{"", noProfile, "HEAD /home", "syd", true},
		{"", database, "GET /about", "syd", false},
		{"local", noProfile, "GET /home", "syd", false},
	} {
		if got := runsAtPrimary(shopWith(c.reads), c.knownGoesTo, c.request, false, c.advanceIn); got != c.want {
			t.Errorf("%+v: runs at the primary = %v", c, got)
		}
	}
}

func TestFunctionThatCallsOutStartsAtThePrimaryOnlyWithEvidence(t *testing.T) {
	const overHTTP, overTCP = "https://db.example.com", "tcp://db.example.com:5432"
	for _, c := range []struct {
		outbound, reads, knownGoesTo, request string
		want                                  bool
	}{
		{overHTTP, "", noProfile, "POST /checkout", false},
		{overHTTP, "", database, "POST /checkout", false},
		{overHTTP, "", placement.OwnState, "POST /checkout", true},
		{overHTTP, "", placement.OwnState, "GET /home", true},
		{overHTTP, "", placement.OwnState, "GET /feed.xml", false},
		{overHTTP, "local", noProfile, "POST /checkout", true},
		{overTCP, "local", noProfile, "POST /checkout", false},
		{overTCP, "local", placement.OwnState, "POST /checkout", false},
	} {
		m := shopWith(c.reads)
		m.Outbound = []string{c.outbound}
		if got := runsAtPrimary(m, c.knownGoesTo, c.request, true, ""); got != c.want {
			t.Errorf("%+v: runs at the primary = %v", c, got)
		}
	}
}

func advanceReplicaIn(region perigee.Region) func(*perigee.View, *perigee.Function, perigee.Region) perigee.NodeID {
	return func(_ *perigee.View, _ *perigee.Function, asked perigee.Region) perigee.NodeID {
		if asked != region {
			return ""
		}
		return perigee.NodeID(region + "-1")
	}
}

func shopWith(reads string) perigee.Manifest {
	return perigee.Manifest{Reads: reads, State: map[string]perigee.Bucket{"orders": {}}}
}

// runsAtPrimary routes a request from Sydney to a function whose primary is in Frankfurt.
func runsAtPrimary(m perigee.Manifest, knownGoesTo, request string, signedIn bool, advanceIn perigee.Region) bool {
	fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: m}}
	v := &perigee.View{
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
		Desired: &perigee.Desired{
			Regions:   perigee.BuiltinRegions(),
			Functions: map[string]*perigee.Function{"shop": fn},
			Primaries: map[string][]*perigee.Primary{"shop": {{Node: fra}}},
		},
	}
	for _, id := range []perigee.NodeID{fra, syd} {
		v.Observed.Nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[:3])}, State: perigee.NodeAlive}
	}
	s := New(Config{Self: syd, View: func() *perigee.View { return v }, AdvanceReplica: advanceReplicaIn(advanceIn)})
	s.cfg.HasPublicFile = func(_ perigee.RevisionID, path string) bool { return path == "/robots.txt" }
	profile := &placement.Profile{Routes: []placement.RouteProfile{
		{Name: "GET /about"},
		{Name: "GET /new/*", Requests: 5, Variance: 2},
		{Name: "GET /old/*", Requests: 500, Variance: 2},
		{Name: "POST /login", Trips: []placement.RoundTrips{{To: []string{knownGoesTo}, Count: 3}}},
	}}
	if knownGoesTo != noProfile {
		s.install(s.function("shop"), profile, 1, v)
	}

	method, path, _ := strings.Cut(request, " ")
	cost := s.RouteCost(fn, method, path, placement.RouteClass{From: "syd", Credentials: signedIn})
	forwarded := placement.Away(v, "syd", v.Observed.Nodes[fra]) + cost.On(fra)
	return forwarded < cost.On(syd)
}
