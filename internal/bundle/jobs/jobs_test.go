package jobs

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// expect checks requests such as "POST /nightly", which may be followed by the name of a header.
func expect(t *testing.T, g Gate, refused bool, requests ...string) {
	t.Helper()
	for _, request := range requests {
		fields := strings.Fields(request)
		r := httptest.NewRequest(fields[0], fields[1], nil)
		for _, name := range fields[2:] {
			r.Header.Set(name, "POST")
		}
		if g.Refuses(r) != refused {
			t.Errorf("%s: refused is %t", request, !refused)
		}
	}
}

func gateOf(paths ...string) Gate {
	return NewGate(&perigee.Manifest{Jobs: &perigee.Jobs{Paths: paths}}, &bundle.Bundle{})
}

func TestPathIsClosedInEverySpelling(t *testing.T) {
	g := gateOf("/jobs/send", "/tree/", "/cron.php", "/")
	expect(t, g, true,
		"POST /jobs/send", "PUT /jobs/send", "GET /jobs/send", "HEAD /jobs/send?a=b", "POST /JOBS/Send", "POST /jobs/%C5%BFend",
		"POST /jobs/%73end", "POST /jobs/%2573end", "POST /jobs%2Fsend", "POST /jobs/send/", "POST /jobs//send//", `POST /jobs\send`,
		"POST /./jobs/send/.", "POST /a/../jobs/send", "POST /a%2Fb/%2e%2e/jobs/send", "POST /jobs/send//..", "POST /a/..;/jobs/send",
		"POST /jobs;a=b/send;c", "POST //host/jobs/send", "POST /jobs/send%0A", "POST /jobs/send%3Fa", "POST /jobs/send#a",
		"POST /jobs/send.json", "GET /jobs/send.js", "POST /tree", "POST /tree/leaf", "GET /cron.php/a",
	)
	expect(t, g, false,
		"POST /", "POST /jobs", "POST /send", "POST /jobs/sender", "POST /jobs/send/1", "POST /api/jobs/send", "GET /jobs/send.xml",
		"POST /a/../b", "POST /trees", "GET /a?next=/jobs/send",
	)
}

func TestClosedPathIsBelowTheFirstRoute(t *testing.T) {
	m := &perigee.Manifest{Routes: []perigee.Route{{Path: "/App"}}, Jobs: &perigee.Jobs{Paths: []string{"/send"}}}
	expect(t, NewGate(m, &bundle.Bundle{}), true, "POST /App/send")
	expect(t, NewGate(m, &bundle.Bundle{}), false, "POST /send")

	m.Routes[0].StripPrefix = true
	expect(t, NewGate(m, &bundle.Bundle{}), true, "POST /send")
}

func TestWebhookKeepsItsPage(t *testing.T) {
	g := NewGate(&perigee.Manifest{On: []perigee.Trigger{{Webhook: "github", Path: "/hub"}}, Jobs: &perigee.Jobs{}}, &bundle.Bundle{})
	expect(t, g, true, "POST /HUB", "GET /hub?_method=POST", "GET /hub X-HTTP-Method-Override", "GET /hub X_Method_Override")
	expect(t, g, false, "GET /hub", "OPTIONS /hub")

	for path, want := range map[string]bool{"/hub": true, "/HUB/": true, "/search": false} {
		r := httptest.NewRequest(http.MethodGet, path, strings.NewReader("{}"))
		if g.Refuses(r) || g.RefusesBody(r) != want {
			t.Errorf("GET %s with a body: refused is %t, and for the body %t", path, g.Refuses(r), g.RefusesBody(r))
		}
	}
}

func TestRevisionWithoutJobsIsClosedUnlessItsCodeTellsTriggersApart(t *testing.T) {
	const library, guard = "\n// perigee:js/platform/config.ts\nget('perigee-trigger')\n", "headers.get('perigee-trigger')"
	program := func(name, code string) *bundle.Bundle {
		return &bundle.Bundle{Source: fstest.MapFS{name: {Data: []byte(code)}}}
	}
	m := &perigee.Manifest{On: []perigee.Trigger{{Cron: "@daily", Path: "/nightly"}, {Queue: "mail", Path: "/queues/mail", Batch: 10}}}

	for b, isClosed := range map[*bundle.Bundle]bool{
		program("source.js", library+"\n// app.js\nrun()"):  true,
		program("source.js", library+"\n// app.js\n"+guard): false,
		program("_perigee/aws.py", guard):                   true,
		program("source/app.py", guard):                     false,
		{Wasm: []byte("Perigee-Trigger")}:                   false,
		{}:                                                  true,
	} {
		g := NewGate(m, b)
		expect(t, g, isClosed, "POST /nightly")
		expect(t, g, false, "GET /nightly", "POST /queues/mail")
	}
}

func TestProbesAndStatusOfARevision(t *testing.T) {
	type manifest = perigee.Manifest
	root, nightly := []perigee.Trigger{{Cron: "@daily"}}, []perigee.Trigger{{Cron: "@daily", Path: "/nightly"}}
	for name, c := range map[string]struct {
		m                   manifest
		mayProbe, mayBeOpen bool
	}{
		"no triggers":            {manifest{Source: "a.js"}, true, false},
		"recorded":               {manifest{On: root, Jobs: &perigee.Jobs{}}, true, false},
		"recorded private":       {manifest{On: root, Jobs: &perigee.Jobs{Unprobed: true}}, false, false},
		"at the root":            {manifest{On: root}, false, true},
		"private":                {manifest{On: nightly, Private: true}, false, false},
		"module":                 {manifest{On: nightly}, true, true},
		"perhaps Lambda":         {manifest{On: nightly, Source: "a.js"}, false, true},
		"Worker":                 {manifest{On: root, Source: "a.js", RPCSessions: true}, true, false},
		"webhook":                {manifest{On: []perigee.Trigger{{Webhook: "github", Path: "/hook"}}}, true, false},
		"webhook without a path": {manifest{On: []perigee.Trigger{{Webhook: "github"}}}, true, true},
	} {
		if MayProbe(&c.m) != c.mayProbe || MayBeOpen(&c.m) != c.mayBeOpen {
			t.Errorf("%s: MayProbe is %t, and MayBeOpen %t", name, MayProbe(&c.m), MayBeOpen(&c.m))
		}
	}
}

func TestOnlyAWrittenTimeoutShortensTheWait(t *testing.T) {
	const minute = perigee.Duration(time.Minute)
	for limits, want := range map[perigee.Limits]time.Duration{
		{Timeout: perigee.DefaultTimeout}:                        MaxWait,
		{Timeout: perigee.DefaultTimeout, ExplicitTimeout: true}: 30 * time.Second,
		{Timeout: minute}:                           time.Minute,
		{Timeout: minute, RaisedTimeout: true}:      MaxWait,
		{Timeout: 30 * minute, RaisedTimeout: true}: 30 * time.Minute,
		{}: 0,
	} {
		if got := Timeout(&perigee.Manifest{Limits: limits}); got != want {
			t.Errorf("%+v: got %v, want %v", limits, got, want)
		}
	}
}

func FuzzGate(f *testing.F) {
	f.Add("/a/../Send;x")
	f.Add("//%2573end.\xff")
	g := gateOf("/send")
	f.Fuzz(func(t *testing.T, path string) {
		r := &http.Request{Method: http.MethodPost, URL: &url.URL{Path: path}}
		isPlainlyOther := !strings.ContainsAny(path, "dD%")
		if g.Refuses(r) && isPlainlyOther {
			t.Errorf("%q is refused", path)
		}
	})
}
