package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/placement"
)

func TestRetryIsAllowedOnlyForUnstartedOrIdempotentRequests(t *testing.T) {
	refused := func(c perigee.RefuseCode) error { return &perigee.HopError{Node: "fra-1", Code: c} }
	for _, c := range []struct {
		name string
		a    failedAttempt
		want bool
	}{
		{"overloaded", failedAttempt{err: refused(perigee.RefusedOverloaded), attempts: 1}, true},
		{"draining", failedAttempt{err: refused(perigee.RefusedDraining), attempts: 1}, true},
		{"not here", failedAttempt{err: refused(perigee.RefusedNotHere), attempts: 1}, true},
		{"not allowed there", failedAttempt{err: refused(perigee.RefusedNotAllowed), attempts: 1}, true},
		{"unreachable", failedAttempt{err: refused(perigee.RefusedUnreachable), attempts: 1}, true},
		{"silent, not idempotent", failedAttempt{err: refused(perigee.RefusedSilent), attempts: 1}, false},
		{"silent, idempotent", failedAttempt{err: refused(perigee.RefusedSilent), attempts: 1, idempotent: true}, true},
		{"wrapped", failedAttempt{err: fmt.Errorf("x: %w", refused(perigee.RefusedOverloaded)), attempts: 1}, true},
		{"too late everywhere", failedAttempt{err: refused(perigee.RefusedDeadline), attempts: 1}, false},
		{"refused, body kept", failedAttempt{err: refused(perigee.RefusedOverloaded), attempts: 1, bodyState: bodyBuffered}, true},
		{"refused, body gone", failedAttempt{err: refused(perigee.RefusedOverloaded), attempts: 1, bodyState: bodyTooLargeToReplay}, false},
		{"refused, body failed", failedAttempt{err: refused(perigee.RefusedOverloaded), attempts: 1, bodyState: bodyFailed}, false},
		{"refused, last try", failedAttempt{err: refused(perigee.RefusedOverloaded), attempts: maxAttemptsPerRequest}, false},
		{"refused, response begun", failedAttempt{err: refused(perigee.RefusedOverloaded), attempts: 1, responseStarted: true}, false},

		{"lost, not idempotent", failedAttempt{err: errNodeLost, attempts: 1}, false},
		{"lost, idempotent", failedAttempt{err: errNodeLost, attempts: 1, idempotent: true}, true},
		{"lost, idempotent, body kept", failedAttempt{err: errNodeLost, attempts: 1, idempotent: true, bodyState: bodyBuffered}, true},
		{"lost, idempotent, body gone", failedAttempt{err: errNodeLost, attempts: 1, idempotent: true, bodyState: bodyTooLargeToReplay}, false},
		{"lost, idempotent, response begun", failedAttempt{err: errNodeLost, attempts: 1, idempotent: true, responseStarted: true}, false},
		{"lost, idempotent, last try", failedAttempt{err: errNodeLost, attempts: maxAttemptsPerRequest, idempotent: true}, false},

		{"guest crashed", failedAttempt{err: &GuestError{Kind: FaultTrap}, attempts: 1, idempotent: true}, false},
		{"guest too slow", failedAttempt{err: &GuestError{Kind: FaultDeadline}, attempts: 1, idempotent: true}, false},
		{"no time left", failedAttempt{err: context.DeadlineExceeded, attempts: 1, idempotent: true}, false},
		{"client gone", failedAttempt{err: errClientGone, attempts: 1, idempotent: true}, false},
		{"canceled", failedAttempt{err: context.Canceled, attempts: 1, idempotent: true}, false},
		{"unknown failure here", failedAttempt{err: errors.New("disk"), attempts: 1, idempotent: true}, false},
	} {
		if got := mayRetry(c.a); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}

func TestRequestIsIdempotentByMethodOrIdempotencyKey(t *testing.T) {
	for method, want := range map[string]bool{
		"GET": true, "HEAD": true, "OPTIONS": true, "TRACE": true, "PUT": true, "DELETE": true,
		"POST": false, "PATCH": false, "QUERY": false, "get": false,
	} {
		r := &http.Request{Method: method, Header: http.Header{}}
		equal(t, method, reqctx.IsIdempotent(r), want)
		r.Header.Set("Idempotency-Key", "7")
		equal(t, method+" with a key", reqctx.IsIdempotent(r), true)
	}
}

func TestGuestErrorsMapToHTTPStatusAndMessage(t *testing.T) {
	fn := newWorld("fra-1").view.Load().Desired.Functions["hello"]
	fn.Live.Manifest.Limits = perigee.Limits{Timeout: perigee.DefaultTimeout, Memory: perigee.DefaultMemory, Fuel: 7}
	hop := func(c perigee.RefuseCode) error { return &perigee.HopError{Code: c} }
	for _, c := range []struct {
		err    error
		status int
		cause  string
		says   string // expected in the error text
	}{
		{&GuestError{Kind: FaultTrap, Detail: "unreachable"}, 502, "trap", "crashed.\n"},
		{&GuestError{Kind: FaultReturned, Detail: "disk on fire"}, 500, "returned-error", "returned an error"},
		{&GuestError{Kind: FaultDeadline}, 504, "deadline", `Rule: timeout = "30s"`},
		{&GuestError{Kind: FaultMemory}, 502, "memory", `Rule: memory = "128MiB"`},
		{&GuestError{Kind: FaultFuel}, 502, "fuel", `Rule: fuel = 7`},
		{&GuestError{Kind: FaultNoResponse}, 502, "no-response", "without a response"},
		{&GuestError{Kind: FaultTooLarge}, 502, "response-too-large", "too large"},
		{&GuestError{Kind: FaultTooLarge, Detail: "headers exceed the limit of 200 fields"}, 502, "response-too-large", "too many headers"},
		{&GuestError{Kind: FaultBad}, 502, "bad-response", "not valid HTTP"},
		{&GuestError{Kind: "new-kind"}, 502, "bad-response", "not valid HTTP"},
		{hop(perigee.RefusedOverloaded), 503, "overloaded", "busy"},
		{hop(perigee.RefusedDraining), 503, "draining", "shutting down"},
		{hop(perigee.RefusedNotHere), 503, "not-here", "no longer runs it"},
		{hop(perigee.RefusedNotAllowed), 503, "not-allowed", "no longer runs it"},
		{hop(perigee.RefusedUnreachable), 503, "unreachable", "are not responding"},
		{hop(perigee.RefusedSilent), 503, "silent", "are not responding"},
		{hop(perigee.RefusedDeadline), 504, "deadline", "Too little of the request's timeout"},
		{errNodeLost, 502, "lost", "Idempotency-Key"},
		{context.DeadlineExceeded, 504, "deadline", "in time"},
		{context.Canceled, statusClientClosedRequest, "client-gone", ""},
		{errClientGone, statusClientClosedRequest, "client-gone", ""},
		{errBodyStalled, 408, "body-stalled", "stopped arriving"},
		{errBodyTruncated, 400, "body-broken", "was truncated"},
		{errors.New("disk on fire"), 500, "internal", "request id"},
		{&placementRefusalError{&placement.Refusal{Status: 503, Cause: placement.CauseNoneAllowed, Rule: `pin = ["fra"]`, Detail: "Nobody."}}, 503, "none-allowed", `Rule: pin = ["fra"]`},
		{&placementRefusalError{&placement.Refusal{Status: 403, Cause: placement.CauseForceDenied, Detail: "No."}}, 403, "force-denied", "a different region"},
		{&placementRefusalError{&placement.Refusal{Status: 503, Cause: placement.CauseAllTried}}, 503, "all-tried", "No node may run"},
	} {
		pr := errorResponseFor(c.err, fn)
		text := string(pr.plainText("id"))
		if pr.status != c.status || pr.causeLabel != c.cause || !strings.Contains(text, c.says) {
			t.Errorf("%v: got %d %s\n%s", c.err, pr.status, pr.causeLabel, text)
		}
		if (pr.status == 503) != (pr.retryAfter > 0) {
			t.Errorf("%v: Retry-After %v with %d", c.err, pr.retryAfter, pr.status)
		}
		if strings.Contains(text, "disk on fire") {
			t.Errorf("%v: the client is told the node's own trouble", c.err)
		}
	}
}

func TestPrefersJSONFollowsAcceptHeader(t *testing.T) {
	for accept, want := range map[string]bool{
		"": false, "*/*": false, "text/html,*/*": false, "application/json": true, "application/json, text/plain, */*": true,
		"text/html, application/json;q=0.9": false, "APPLICATION/JSON": true, "application/problem+json": true,
		"application/json;q=0": false, "application/json;q=x": false, "text/plain;q=0.5, application/json;charset=utf-8;q=0.6": true,
	} {
		equal(t, accept, prefersJSON([]string{accept}), want)
	}
}

func TestCanonicalHostNormalizesCasePortAndDot(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "hello.example.com": "hello.example.com", "HELLO.Example.COM": "hello.example.com", "hello.example.com:8443": "hello.example.com",
		"hello.example.com.": "hello.example.com", "hello.example.com.:443": "hello.example.com", "hello.example.com:": "hello.example.com",
		"[::1]:443": "[::1]", "[::1]": "[::1]", "[FE80::1]": "[fe80::1]", "127.0.0.1:80": "127.0.0.1", "a:b": "a:b", "a..": "a.",
		"\u212a.example": "\u212a.example", // the Kelvin sign must not be folded to k
	} {
		equal(t, in, canonicalHost(in), want)
	}
	for host, ok := range map[string]bool{
		"hello": true, "127.0.0.1": true, "[::1]": true, "": false, "a_b": false, "a..b": false, "é.example": false, "a b": false, "a.": false,
		strings.Repeat("a.", 130) + "a": false,
	} {
		if err := checkHost(host); (err == nil) != ok {
			t.Errorf("%q: %v", host, err)
		}
	}
}

func TestPreferAndForceRegionAreReadFromHeadersAndQuery(t *testing.T) {
	for _, c := range []struct {
		prefer, force string // headers
		query         string
		want          steeringOptions
		rest          string
	}{
		{"", "", "", steeringOptions{}, ""},
		{"", "", "a=1&b=%20&&c", steeringOptions{}, "a=1&b=%20&&c"},
		{"", "", "perigee-prefer=fra", steeringOptions{prefer: "fra"}, ""},
		{"", "", "a=1&perigee-prefer=fra&b=2", steeringOptions{prefer: "fra"}, "a=1&b=2"},
		{"", "", "a=1&&perigee-force=syd&&b=2", steeringOptions{force: "syd"}, "a=1&&&b=2"},
		{"", "", "perigee%2Dforce=f%72a&x=%zz", steeringOptions{force: "fra"}, "x=%zz"},
		{"", "", "perigee-prefer=fra&perigee-prefer=syd", steeringOptions{prefer: "fra"}, ""},
		{"", "", "xperigee-prefer=fra&perigee-preferx=fra", steeringOptions{}, "xperigee-prefer=fra&perigee-preferx=fra"},
		{"ams", "lhr", "perigee-prefer=fra&perigee-force=syd&k=v", steeringOptions{"ams", "lhr"}, "k=v"},
		{"", "", "perigee-prefer", steeringOptions{}, ""},
	} {
		h := http.Header{}
		if c.prefer != "" {
			h.Set(headerPreferRegion, c.prefer)
		}
		if c.force != "" {
			h.Set(headerForceRegion, c.force)
		}
		got, rest := extractSteering(h, c.query)
		if got != c.want || rest != c.rest {
			t.Errorf("%q: got %+v and %q", c.query, got, rest)
		}
	}
}

func FuzzTakeWish(f *testing.F) {
	f.Add("a=1&perigee%2dforce=x&&b")
	f.Fuzz(func(t *testing.T, query string) {
		_, rest := extractSteering(http.Header{}, query)
		again, same := extractSteering(http.Header{}, rest)
		if again != (steeringOptions{}) || same != rest {
			t.Fatalf("%q: left %q, which is still steering", query, rest)
		}
		before, _ := url.ParseQuery(query)
		after, _ := url.ParseQuery(rest)
		for k := range before {
			if k != queryPreferRegion && k != queryForceRegion && !slices.Equal(before[k], after[k]) {
				t.Fatalf("%q: parameter %q changed", query, k)
			}
		}
	})
}

func TestClientMayChooseRegionOnlyAsManifestAllows(t *testing.T) {
	fn := &perigee.Function{Name: "hello", Live: &perigee.Revision{}}
	for _, c := range []struct {
		allowed string
		w       steeringOptions
		want    placement.Steer
		status  int
	}{
		{"", steeringOptions{}, placement.Steer{}, 0},
		{"", steeringOptions{prefer: "fra"}, placement.Steer{Mode: placement.SteerPrefer, Place: "fra"}, 0},
		{"prefer", steeringOptions{prefer: "fra"}, placement.Steer{Mode: placement.SteerPrefer, Place: "fra"}, 0},
		{"off", steeringOptions{prefer: "fra"}, placement.Steer{}, 0},
		{"", steeringOptions{prefer: "no place"}, placement.Steer{}, 0},
		{"", steeringOptions{force: "fra"}, placement.Steer{}, 403},
		{"off", steeringOptions{force: "fra"}, placement.Steer{}, 403},
		{"force", steeringOptions{force: "fra"}, placement.Steer{Mode: placement.SteerForce, Place: "fra"}, 0},
		{"force", steeringOptions{prefer: "syd", force: "fra"}, placement.Steer{Mode: placement.SteerForce, Place: "fra"}, 0},
		{"force", steeringOptions{prefer: "syd"}, placement.Steer{Mode: placement.SteerPrefer, Place: "syd"}, 0},
		{"force", steeringOptions{force: "NO PLACE"}, placement.Steer{}, 400},
	} {
		fn.Live.Manifest.Steer = c.allowed
		got, pr := resolveSteering(c.w, fn, steerForce)
		status := 0
		if pr != nil {
			status = pr.status
		}
		if got != c.want || status != c.status {
			t.Errorf("steer %q, %+v: got %+v, %d", c.allowed, c.w, got, status)
		}
		if status == 403 && !strings.Contains(pr.responsibleRule, "steer = ") {
			t.Errorf("steer %q: the refusal names no rule: %+v", c.allowed, pr)
		}
	}
}

func TestOperatorSettingCapsClientChoiceOfRegion(t *testing.T) {
	fn := &perigee.Function{Name: "f", Live: &perigee.Revision{Manifest: perigee.Manifest{Steer: steerForce}}}
	for most, want := range map[string]placement.SteerMode{steerForce: placement.SteerForce, steerPrefer: "", steerOff: ""} {
		if got, pr := resolveSteering(steeringOptions{force: "fra"}, fn, most); got.Mode != want || (pr == nil) != (want != "") {
			t.Errorf("function allows force, operator %s: %+v, %+v", most, got, pr)
		}
	}
	fn.Live.Manifest.Steer = ""
	if got, _ := resolveSteering(steeringOptions{prefer: "fra"}, fn, steerOff); got.Mode != "" {
		t.Errorf("operator allows nothing: %+v", got)
	}
}

func TestUntrustedClientHeadersAreStripped(t *testing.T) {
	in := http.Header{
		"Accept": {"*/*"}, "Cookie": {"a=b"}, "X-Custom": {"1", "2"}, "Authorization": {"secret"}, "Via": {"1.1 x"}, "Traceparent": {"t"}, "X_y.z": {"1"},
		"Connection": {"close, X-Listed", "x-listed-too"}, "X-Listed": {"1"}, "X-Listed-Too": {"1"},
	}
	kept := []string{"Accept", "Authorization", "Cookie", "Traceparent", "Via", "X-Custom", "X_y.z"}
	for _, name := range []string{
		"Keep-Alive", "Proxy-Connection", "Proxy-Authenticate", "Proxy-Authorization", "Te", "Transfer-Encoding", "Upgrade", "Http2-Settings",
		"Perigee-Hop-Function", "Perigee-Hop-Revision", "Perigee-Hop-Anything", "Perigee-Region", "Perigee-Entry-Region", "Perigee-Client-Ip",
		"Perigee-Request-Id", "Perigee-Prefer-Region", "Perigee-Receipt", "Perigee-", "Proxy", "Expect", "Trailer",
		"X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host", "X-Forwarded-Port", "Forwarded", "X-Real-Ip", "True-Client-Ip", "X-Client-Ip",
		"X_forwarded_for", "Content_length", "X.real.ip", "Perigee_region",
	} {
		in[name] = []string{"forged"}
	}
	got := forwardableHeaders(in)
	var names []string
	for name := range got {
		names = append(names, name)
	}
	slices.Sort(names)
	if !slices.Equal(names, kept) || !slices.Equal(got["X-Custom"], []string{"1", "2"}) {
		t.Errorf("got %v", got)
	}
}

func TestHopMetadataRoundTripsThroughHeaders(t *testing.T) {
	m := hopMeta{
		requestMeta: requestMeta{id: "0123456789abcdef", entryRegion: "wdc", clientIP: "192.0.2.1", country: "US", clientRegion: "sea", scheme: "https"}, function: "hello", revision: testRev,
		entryNode: "wdc-1", timeout: 1500 * time.Millisecond, visitedNodes: []perigee.NodeID{"wdc-1"}, allowColdStart: true, callDepth: 8,
	}
	h := http.Header{"Accept": {"*/*"}}
	m.writeHeaders(h)
	for range 2 {
		got, err := parseHopMeta(h)
		if err != nil || fmt.Sprint(got) != fmt.Sprint(m) {
			t.Fatalf("got %+v, %v\nwant %+v", got, err, m)
		}
		m.allowColdStart, m.timeout, m.callDepth, m.country, m.clientRegion = false, 0, 0, "", "wdc"
		m.writeHeaders(h) // overwrites all headers, including those for unset fields
	}
	h.Add(headerHopFunction, "other")
	if v := h[headerHopRevision]; len(v) != 1 || v[0] != string(testRev) {
		t.Errorf("adding to one field changed another: %v", h)
	}
}

func TestParseHopMetaRejectsInvalidHeaders(t *testing.T) {
	for name, values := range map[string][]string{
		headerHopFunction:        {"", "UPPER", "a/b", "\x00"},
		headerHopRevision:        {"", "xyz", "ABC", strings.Repeat("a", 65)},
		headerHopEntry:           {"", "a b"},
		headerHopRegion:          {"", "-"},
		headerHopClient:          {"", "localhost", "1.2.3.4:5", "x"},
		headerHopProto:           {"", "ftp", "HTTPS"},
		headerHopVersion:         {"", "1.1", "HTTP/1", "http/1.1"},
		headerHopID:              {"", "zz", "00112233445566778"},
		headerHopTimeout:         {"", "0", "-1", "1e9", "99999999999999999999"},
		headerHopPath:            {"", ",", "a,", "A", "a,b,c,d,e,f,g,h,i"},
		headerHopCold:            {"", "0", "true"},
		headerHopDepth:           {"", "0", "9", "-1", "11", " 1"},
		headerHopCallingFunction: {"", "UPPER", "a/b"},
		headerHopTrigger:         {"", "UPPER", "a/b"},
	} {
		good := http.Header{}
		m := hopMeta{requestMeta: requestMeta{id: "00", entryRegion: "wdc", clientIP: "::1", scheme: "http", httpVersion: "HTTP/1.1", triggerKind: "cron"}, function: "f", revision: "0", entryNode: "a", visitedNodes: []perigee.NodeID{"a"}, timeout: time.Second, allowColdStart: true, callDepth: 1, callingFunction: "g"}
		m.writeHeaders(good)
		if _, err := parseHopMeta(good); err != nil {
			t.Fatal(err)
		}
		for _, v := range values {
			h := good.Clone()
			h[name] = []string{v}
			if _, err := parseHopMeta(h); err == nil {
				t.Errorf("%s: %q is taken", name, v)
			}
		}
		h := good.Clone()
		h.Add(name, h.Get(name))
		if _, err := parseHopMeta(h); err == nil {
			t.Errorf("%s twice is taken", name)
		}
		h = good.Clone()
		h.Del(name)
		optional := name == headerHopClient || name == headerHopVersion || name == headerHopTimeout || name == headerHopCold || name == headerHopDepth || name == headerHopCallingFunction || name == headerHopCaller || name == headerHopTrigger
		if _, err := parseHopMeta(h); (err == nil) != optional {
			t.Errorf("without %s: %v", name, err)
		}
	}
}

func FuzzParseHop(f *testing.F) {
	f.Add("hello", "a1", "wdc-1", "wdc", "::1", "http", "00", "5", "wdc-1,fra-1", "1")
	names := []string{headerHopFunction, headerHopRevision, headerHopEntry, headerHopRegion, headerHopClient, headerHopProto, headerHopID, headerHopTimeout, headerHopPath, headerHopCold}
	f.Fuzz(func(t *testing.T, a, b, c, d, e, g, h, i, j, k string) {
		in := http.Header{}
		for n, v := range []string{a, b, c, d, e, g, h, i, j, k} {
			if v != "" {
				in[names[n]] = []string{v}
			}
		}
		m, err := parseHopMeta(in)
		if err != nil {
			return
		}
		out := http.Header{}
		m.writeHeaders(out)
		again, err := parseHopMeta(out)
		if err != nil || fmt.Sprint(again) != fmt.Sprint(m) {
			t.Fatalf("%+v becomes %+v, %v", m, again, err)
		}
	})
}
