package diagnosis

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
)

// ending decides how a simulated request ends. It sets the outcome, the status and the times.
type ending func(*rand.Rand) traffic.FinishedRequest

func inSeconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// responds returns a status after a wait that varies around a mean.
func responds(status int, seconds float64) ending {
	return func(r *rand.Rand) traffic.FinishedRequest {
		wait := inSeconds(2 * seconds * r.Float64())
		return traffic.FinishedRequest{Outcome: reqctx.OutcomeOf(reqctx.OutcomeFacts{Status: status}), Status: status, Wait: wait, Duration: wait}
	}
}

func leavesAfter(seconds float64) ending {
	return func(*rand.Rand) traffic.FinishedRequest {
		wait := inSeconds(seconds)
		return traffic.FinishedRequest{Outcome: reqctx.OutcomeOf(reqctx.OutcomeFacts{ClientLeft: true, Wait: wait}), Status: 499, Wait: wait, Duration: wait}
	}
}

func streams(result reqctx.Outcome, seconds float64) ending {
	return func(*rand.Rand) traffic.FinishedRequest {
		return traffic.FinishedRequest{Outcome: result, Status: 200, Wait: 10 * time.Millisecond, Duration: inSeconds(seconds)}
	}
}

func timesOutInBody(r *rand.Rand) traffic.FinishedRequest {
	request := streams(reqctx.BrokenOff, 30)(r)
	request.TimedOut = true
	return request
}

func sometimes(share float64, then, otherwise ending) ending {
	return func(r *rand.Rand) traffic.FinishedRequest {
		if r.Float64() < share {
			return then(r)
		}
		return otherwise(r)
	}
}

// from makes one client send the requests. Otherwise each has a random one.
func from(client uint16, end ending) ending {
	return func(r *rand.Rand) traffic.FinishedRequest {
		request := end(r)
		request.Client = client
		return request
	}
}

func refusedByGateway(r *rand.Rand) traffic.FinishedRequest {
	request := responds(503, .01)(r)
	request.FromGateway = true
	return request
}

// visits is a steady flow of requests. NAME in the route stands for a random word. A nil ending sends no requests.
type visits struct {
	route         string
	perSecond     float64
	before, after ending
}

// warmUpTime is when visits change from one ending to the other.
const warmUpTime = 3 * time.Minute

// watchVisits spreads visits over three gateways, and returns the problems of every ten seconds after the change.
func watchVisits(seed uint64, length time.Duration, flows ...visits) (polls [][]admin.Problem) {
	random := rand.New(rand.NewPCG(seed, 0))
	start := time.Unix(1e9+random.Int64N(60), 0)
	var requests []traffic.FinishedRequest
	for _, flow := range flows {
		for at := time.Duration(0); at < warmUpTime+length; at += inSeconds(1 / flow.perSecond) {
			end := flow.before
			if at >= warmUpTime {
				end = flow.after
			}
			if end == nil {
				continue
			}
			r := end(random)
			r.Client = cmp.Or(r.Client, uint16(1+random.IntN(math.MaxUint16)))
			word := string([]rune{'a' + random.Int32N(26), 'a' + random.Int32N(26), 'a' + random.Int32N(26)})
			r.Method, r.Path, _ = strings.Cut(strings.ReplaceAll(flow.route, "NAME", word), " ")
			r.Function, r.Ended = "shop", start.Add(at+r.Duration)
			requests = append(requests, r)
		}
	}
	slices.SortFunc(requests, func(a, b traffic.FinishedRequest) int { return a.Ended.Compare(b.Ended) })

	gateways := []traffic.Routes{{}, {}, {}}
	for at := time.Duration(0); at <= warmUpTime+length; at += 10 * time.Second {
		now := start.Add(at)
		for ; len(requests) > 0 && requests[0].Ended.Before(now); requests = requests[1:] {
			gateways[random.IntN(len(gateways))].Add(&requests[0])
		}
		var counts []traffic.RouteCounts
		for _, g := range gateways {
			g.Prune(now)
			counts = append(counts, g.Counts("shop", now)...)
		}
		if at >= warmUpTime {
			polls = append(polls, (&Symptoms{Function: "shop", Routes: counts}).Problems())
		}
	}
	return polls
}

func TestSufferingIsReportedWithinTwoMinutes(t *testing.T) {
	ok, throws, hangs := responds(200, .01), responds(500, .01), leavesAfter(15)
	pages := visits{"GET /", 10, ok, ok}
	rare := func(route string, before, after ending) []visits { return []visits{pages, {route, .3, before, after}} }

	for name, c := range map[string]struct {
		flows         []visits
		want, command string
	}{
		"every checkout throws":         {rare("POST /checkout", ok, throws), "warning route_errors", "--status 5xx --last 20 --no-follow --path /checkout --method POST"},
		"a new route has never worked":  {rare("POST /checkout", nil, throws), "warning route_errors", "/checkout"},
		"one route's API is down":       {rare("GET /rates/12/today", ok, responds(502, 1)), "warning route_errors", "'/rates/*/today*'"},
		"the database is full":          {[]visits{{"GET /notes", 10, ok, ok}, {"POST /notes", .3, ok, throws}}, "warning route_errors", "POST"},
		"a migration breaks many pages": {rare("GET /products/NAME", ok, throws), "warning route_errors", "'/products/*'"},
		"a lock is held":                {rare("PUT /cart", ok, responds(500, 30)), "warning route_errors", "/cart"},
		"a popular page lacks fuel":     {[]visits{pages, {"GET /feed", 5, ok, responds(502, .2)}}, "critical function_errors", "--status 5xx"},
		"most uploads fail":             {rare("PUT /photos/1", ok, sometimes(.9, throws, ok)), "warning route_errors", "/photos"},
		"a quarter of payments fail":    {[]visits{pages, {"POST /pay", 2, ok, sometimes(.25, throws, ok)}}, "info route_errors", "/pay"},
		"a crawler fills the table":     {append(rare("POST /checkout", nil, throws), visits{"GET /NAME/NAME", 20, ok, ok}), "warning route_errors", "/checkout"},

		"responses break off":     {rare("POST /chat", ok, streams(reqctx.BrokenOff, 1)), "warning responses_broken", "--status error"},
		"pages time out halfway":  {rare("GET /account", ok, timesOutInBody), "warning responses_broken", "/account"},
		"the site hangs":          {[]visits{{"GET /", 1, ok, hangs}}, "warning requests_abandoned", "--min-duration 2.5s"},
		"one route hangs":         {rare("POST /login", ok, hangs), "warning requests_abandoned", "/login"},
		"a slow route hangs":      {rare("GET /report", responds(200, 3), leavesAfter(30)), "info requests_abandoned", "/report"},
		"a slow site hangs":       {[]visits{{"GET /NAME", 1, responds(200, 2), hangs}}, "warning requests_abandoned", ""},
		"a new site hangs":        {[]visits{{"GET /NAME", 1, nil, hangs}}, "warning requests_abandoned", ""},
		"a new route hangs":       {rare("POST /login", nil, hangs), "info requests_abandoned", "/login"},
		"a third of a pool hangs": {[]visits{{"GET /", 3, ok, sometimes(.33, hangs, ok)}}, "info requests_abandoned", ""},
		"pages stall halfway":     {rare("GET /account", ok, streams(reqctx.Canceled, 15)), "info requests_abandoned", "/account"},

		"every page waits for an API": {[]visits{{"GET /NAME", 3, ok, responds(200, 8)}}, "info requests_slow", "--min-duration"},
		"an index was dropped":        {rare("GET /orders", ok, responds(200, .3)), "info requests_slow", "/orders"},
		"downloads crawl":             {rare("GET /export", streams(reqctx.Served, 1), streams(reqctx.Served, 20)), "info requests_slow", "/export"},
		"impatient callers time out":  {rare("POST /hook", ok, leavesAfter(1)), "info requests_slow", "/hook"},

		"most visitors get 429": {[]visits{{"GET /", 10, nil, sometimes(.79, responds(429, 0), ok)}}, "info requests_refused", "--status 429"},
		"a key has expired":     {rare("POST /hook", ok, responds(401, .01)), "info requests_refused", "--status 4xx"},
		"a file is missing":     {rare("GET /app.js", ok, responds(404, .01)), "info requests_refused", "/app.js"},
		"a redirect loops":      {rare("GET /account", ok, responds(302, .01)), "info requests_refused", "--status 3xx"},
	} {
		for seed := range uint64(3) {
			polls := watchVisits(seed, 2*time.Minute, c.flows...)
			first, last := polls[0], polls[len(polls)-1]
			if len(first) > 0 || len(last) != 1 || fmt.Sprintf("%s %s", last[0].Severity, last[0].Kind) != c.want || !strings.Contains(last[0].Command, c.command) {
				t.Errorf("%s, seed %d: got %v and then %v, want %s with %q", name, seed, first, last, c.want, c.command)
			}
		}
	}
}

func TestHarmlessVisitsRaiseNoWarning(t *testing.T) {
	ok := responds(200, .01)
	for name, c := range map[string]struct {
		route     string
		perSecond float64
		end       ending
		mayHint   bool // after five minutes
	}{
		"a scanner":                        {"GET /NAME/NAME.php", 10, responds(404, .01), false},
		"a scanner that guesses passwords": {"POST /login", 5, responds(401, .3), false},
		"a scanner that is rate limited":   {"GET /NAME", 10, responds(429, 0), true},
		"a scanner that gets 500":          {"GET /NAME", .2, responds(500, .01), true},
		"a scanner that repeats itself":    {"GET /wp-admin/setup.php", .2, responds(500, .01), true},
		"long polls":                       {"GET /poll", 1, sometimes(.1, leavesAfter(20), responds(200, 15)), true},
		"long polls that clients renew":    {"GET /poll", 20, sometimes(.85, leavesAfter(25), responds(200, 12)), true},
		"long polls with a backlog":        {"GET /poll", 5, sometimes(.5, leavesAfter(25), ok), true},
		"long polls without any news":      {"GET /poll/NAME", 20, leavesAfter(25), true},
		"quiet streams that time out":      {"GET /events", 1, timesOutInBody, true},
		"tabs that close on a stream":      {"GET /events", 2, streams(reqctx.Canceled, 40), false},
		"tabs that close while loading":    {"GET /about", 5, leavesAfter(.01), false},
		"canceled searches":                {"GET /search", 5, sometimes(.9, leavesAfter(.3), responds(200, .5)), false},
		"canceled slow searches":           {"GET /search", 5, sometimes(.9, leavesAfter(1.5), responds(200, 2)), false},
		"a route that is always slow":      {"GET /report", .5, sometimes(.3, leavesAfter(6), responds(200, 8)), false},
		"a route that always redirects":    {"POST /login", 1, responds(303, .01), false},
		"rare errors":                      {"GET /feed", 5, sometimes(.01, responds(500, .01), ok), false},
	} {
		for seed := range uint64(3) {
			polls := watchVisits(seed, 5*time.Minute, visits{"GET /about", 4, ok, ok}, visits{c.route, c.perSecond, nil, c.end})
			warnings := slices.DeleteFunc(slices.Concat(polls...), func(p admin.Problem) bool { return p.Severity == admin.SeverityInfo })
			if len(warnings) > 0 {
				t.Errorf("%s, seed %d: %v", name, seed, warnings[0])
			}
			if hints := polls[len(polls)-1]; len(hints) > 0 && !c.mayHint {
				t.Errorf("%s, seed %d: %v", name, seed, hints)
			}
		}
	}
}

func TestFailuresOfOneClientWarnOnlyIfTheyMayBeTheFunctionsFault(t *testing.T) {
	ok, throws, unavailable := responds(200, .01), responds(500, .01), responds(503, .01)
	const one, another = 7, 8
	searches := visits{"POST /search", .2, ok, ok}
	junk := visits{"POST /search", .25, nil, from(one, throws)}
	monitor := visits{"GET /api/ready", .5, nil, from(another, unavailable)}

	for name, c := range map[string]struct {
		flows []visits
		want  admin.Severity
	}{
		"bad JSON":                     {[]visits{searches, junk}, admin.SeverityInfo},
		"a flood of bad JSON":          {[]visits{searches, {"POST /search", 10, nil, from(one, throws)}}, admin.SeverityInfo},
		"a route that is always 503":   {[]visits{monitor}, admin.SeverityInfo},
		"both at once":                 {[]visits{searches, junk, monitor}, admin.SeverityInfo},
		"unknown pages get 500":        {[]visits{{"GET /NAME/NAME", 2, nil, from(one, throws)}}, admin.SeverityInfo},
		"a scanner finds a weak route": {[]visits{{"GET /NAME", 3, nil, from(one, responds(404, .01))}, {"POST /graphql", .3, nil, from(one, throws)}}, admin.SeverityInfo},

		"a webhook starts to fail":      {[]visits{{"POST /hook", .3, from(one, ok), from(one, throws)}}, admin.SeverityCritical},
		"a rare webhook starts to fail": {[]visits{{"POST /hook", .08, from(one, ok), from(one, throws)}, {"GET /more", 5, ok, ok}}, admin.SeverityWarning},
		"a new webhook never works":     {[]visits{{"POST /hook", .3, nil, from(one, throws)}}, admin.SeverityWarning},
		"a webhook changes its address": {[]visits{{"POST /hook", .3, from(another, ok), from(one, throws)}}, admin.SeverityCritical},
		"a monitor starts to get 503":   {[]visits{{"GET /ready", .5, from(one, ok), from(one, unavailable)}}, admin.SeverityCritical},
		"the gateway sends the 503":     {[]visits{{"GET /ready", .5, nil, from(one, refusedByGateway)}}, admin.SeverityWarning},
		"everyone gets the 503":         {[]visits{{"GET /cart", .5, nil, unavailable}}, admin.SeverityCritical},
		"a proxy and a few others fail": {[]visits{{"GET /cart", 5, from(one, ok), from(one, throws)}, {"GET /cart", .2, ok, throws}}, admin.SeverityCritical},
		"an outage behind a scanner":    {[]visits{searches, {"POST /search", 10, nil, from(one, throws)}, {"POST /pay", .3, ok, throws}}, admin.SeverityCritical},
	} {
		for seed := range uint64(3) {
			polls := watchVisits(seed, 2*time.Minute, append(c.flows, visits{"GET /", 1.5, ok, ok})...)
			worst, last := admin.NewHealth(slices.Concat(polls...)).Problems, admin.NewHealth(polls[len(polls)-1]).Problems
			if len(last) == 0 || worst[0].Severity != c.want || last[0].Severity != c.want {
				t.Errorf("%s, seed %d: got %v, and at worst %v, want %s", name, seed, last, worst[:min(len(worst), 1)], c.want)
			}
		}
	}
}

func TestProblemsQuoteTheWholeCause(t *testing.T) {
	now := time.Now()
	text := strings.Repeat("long ", 200) + "is not supported; set `runtime = \"v8\"`"
	s := Symptoms{
		Function: "shop",
		Routes:   []traffic.RouteCounts{{Name: "POST /pay", Exact: true}},
		Uncaught: traffic.Uncaught{Slots: [15]uint32{2, 2, 1}, Last: now, Text: text},
		Failed: []*admin.Request{
			{Time: now, Method: "POST", Path: "/pay", Status: 500, Reason: text},
			{Time: now, Method: "GET", Path: "/other", Status: 500, Reason: "another route"},
			{Time: now, Method: "POST", Path: "/pay", Status: 500, Reason: "a trigger", Trigger: "queue"},
		},
	}
	for i := range 3 {
		s.Routes[0].Slots[i][traffic.Failed] = 3
	}

	got := s.Problems()
	if len(got) != 2 || got[1].Kind != admin.ProblemUncaughtExceptions || got[1].Command != "perigee logs shop --since 5m" {
		t.Fatalf("got %+v", got)
	}
	for _, p := range got {
		if p.Severity != admin.SeverityWarning || !strings.HasSuffix(p.Message, `set 'runtime = "v8"'`) {
			t.Errorf("got %+v", p)
		}
	}
}

func TestLongPollThatRunsOutOfNewsIsNoWarning(t *testing.T) {
	polls := watchVisits(0, 5*time.Minute, visits{"GET /poll", 1, responds(200, 4), leavesAfter(25)})
	for _, problem := range slices.Concat(polls...) {
		if problem.Severity != admin.SeverityInfo {
			t.Fatal(problem)
		}
	}
}

func TestNewSlowRouteIsNoSlowdown(t *testing.T) {
	ok := responds(200, .01)
	polls := watchVisits(0, 2*time.Minute, visits{"GET /", 4, ok, ok}, visits{"GET /report", .1, nil, responds(200, 8)})
	if got := slices.Concat(polls...); len(got) > 0 {
		t.Error(got[0])
	}
}

func TestSufferingIsReportedUntilItEnds(t *testing.T) {
	ok, throws := responds(200, .01), responds(500, .01)
	for name, c := range map[string]struct {
		before, after ending
		length        time.Duration
		want          admin.Verdict
	}{
		"requests succeed again": {throws, ok, 40 * time.Second, admin.VerdictHealthy},
		"requests stop":          {throws, nil, 2 * time.Minute, admin.VerdictHealthy},
		"a hang lasts for hours": {ok, leavesAfter(15), 2 * time.Hour, admin.VerdictDegraded},
	} {
		polls := watchVisits(0, c.length, visits{"POST /pay", 1, c.before, c.after})
		if first, last := admin.NewHealth(polls[0]), admin.NewHealth(polls[len(polls)-1]); first.Verdict == c.want || last.Verdict != c.want {
			t.Errorf("%s: got %v and then %v", name, first, last)
		}
	}
}

func TestProblemOfRouteNamesNoPathOutsideResidency(t *testing.T) {
	problems := watchVisits(0, 0, visits{"POST /patients", 1, responds(500, .01), nil}, visits{"GET /", 30, responds(200, .01), nil})[0]
	shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Placement: perigee.Policy{Residency: []string{"eu"}}}}}
	v := &perigee.View{
		Desired:  &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"shop": shop}},
		Observed: &perigee.Observed{},
	}

	got := ForReceiver(v, problems, &perigee.Function{Name: "alerts", Live: &perigee.Revision{}}, func(string) bool { return true })
	if len(got) != 1 || strings.Contains(got[0].Message+got[0].Command, "patients") {
		t.Errorf("got %+v", got)
	}
}
