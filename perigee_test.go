package perigee_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestCheckLabelAcceptsOnlyDNSLabels(t *testing.T) {
	for _, s := range []string{"a", "fra-1", "0", strings.Repeat("x", 63)} {
		if err := perigee.CheckLabel(s); err != nil {
			t.Errorf("CheckLabel(%q) = %v", s, err)
		}
	}
	for _, s := range []string{"", "-a", "a-", "A", "a_b", "a.b", "ü", strings.Repeat("x", 64)} {
		if perigee.CheckLabel(s) == nil {
			t.Errorf("CheckLabel(%q) accepts it", s)
		}
	}
}

func TestBytesParsesBinaryUnits(t *testing.T) {
	for in, want := range map[string]perigee.Bytes{"128MiB": 128 << 20, "4GiB": 4 << 30, "0B": 0, "1536 KiB": 1536 << 10} {
		var b perigee.Bytes
		if err := b.UnmarshalText([]byte(in)); err != nil || b != want {
			t.Errorf("%q = %d, %v; want %d", in, b, err, want)
		}
	}
	for _, in := range []string{"", "12", "1MB", "-1MiB", "9999999999999GiB", "MiB", "1.5GiB"} {
		var b perigee.Bytes
		if b.UnmarshalText([]byte(in)) == nil {
			t.Errorf("%q is accepted as %d", in, b)
		}
	}
	for b, want := range map[perigee.Bytes]string{0: "0B", 1: "1B", 128 * perigee.MiB: "128MiB", 3 * perigee.KiB / 2: "1536B"} {
		if b.String() != want {
			t.Errorf("Bytes(%d) = %s, want %s", b, b, want)
		}
	}
}

func TestDigestRoundTripsThroughText(t *testing.T) {
	d := perigee.Digest{1, 2, 3}
	b, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	var back perigee.Digest
	if err := json.Unmarshal(b, &back); err != nil || back != d {
		t.Fatalf("%s read back as %v, %v", b, back, err)
	}
	for _, s := range []string{"", "b3:", "b3:zz", d.String()[3:], d.String() + "0", "sha256:" + d.String()[3:]} {
		if _, err := perigee.ParseDigest(s); err == nil {
			t.Errorf("ParseDigest(%q) accepts it", s)
		}
	}
}

// The estimate replaces a measurement, so it must be realistic. The published round-trip times of these pairs are 13,
// 91, 250 and 115 ms.
func TestEstimatedRTTIsCloseToPublishedRoundTripTimes(t *testing.T) {
	r := perigee.BuiltinRegions()
	for _, c := range []struct {
		a, b     perigee.Region
		min, max time.Duration
	}{
		{"fra", "lon", 5 * time.Millisecond, 20 * time.Millisecond},
		{"fra", "wdc", 60 * time.Millisecond, 140 * time.Millisecond},
		{"fra", "syd", 200 * time.Millisecond, 300 * time.Millisecond},
		{"syd", "tok", 90 * time.Millisecond, 160 * time.Millisecond},
		{"fra", "fra", 0, 3 * time.Millisecond},
	} {
		a, okA := r.Lookup(c.a)
		b, okB := r.Lookup(c.b)
		if !okA || !okB {
			t.Fatalf("regions %s, %s are not built in", c.a, c.b)
		}
		if got := a.Point.EstimateRTT(b.Point); got < c.min || got > c.max {
			t.Errorf("%s to %s: estimate %v, want %v to %v", c.a, c.b, got, c.min, c.max)
		}
	}
}

func TestBuiltinRegionsHaveAllFieldsAndAddingRegionMakesACopy(t *testing.T) {
	r := perigee.BuiltinRegions()
	for _, info := range r.All() {
		if err := perigee.CheckLabel(string(info.Code)); err != nil || info.City == "" || len(info.Country) != 2 || len(info.Groups) == 0 {
			t.Errorf("region %+v is not complete: %v", info, err)
		}
	}
	if !r.Known("fra") || !r.Known("eu") || r.Known("atlantis") {
		t.Error("Known does not tell regions and groups from other words")
	}
	more := r.With(perigee.RegionInfo{Code: "hel", Groups: []string{"nordic"}})
	if !more.Known("hel") || !more.Known("nordic") || r.Known("hel") {
		t.Error("With must add to a copy")
	}
}

func TestPlacementTermMatchesNodeByRegionGroupNameOrLabel(t *testing.T) {
	r := perigee.BuiltinRegions()
	n := perigee.NodeClaims{ID: "fra-1", Region: "fra", Labels: map[string]string{"gpu": "yes"}}
	for term, want := range map[string]bool{
		"fra": true, "eu": true, "lon": false, "us": false, "node:fra-1": true, "node:fra-2": false,
		"label:gpu=yes": true, "label:gpu=no": false, "label:cpu=yes": false,
	} {
		parsed, err := perigee.ParseTerm(term)
		if err != nil {
			t.Fatalf("ParseTerm(%q): %v", term, err)
		}
		if got := parsed.Matches(n, r); got != want {
			t.Errorf("%s matches %s: %t, want %t", term, n.ID, got, want)
		}
	}
	for _, bad := range []string{"", "EU", "node:", "node:A", "label:x", "label:=y", "label:x="} {
		if _, err := perigee.ParseTerm(bad); err == nil {
			t.Errorf("ParseTerm(%q) accepts it", bad)
		}
	}
}

func TestLookupFindsFunctionByHostAndPath(t *testing.T) {
	fn := func(name string, routes ...perigee.Route) *perigee.Function {
		return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name, Routes: routes}}}
	}
	lost := fn("lost", perigee.Route{Host: "a.example", Path: "/"})
	lost.Contested = []perigee.ContestedRoute{{Route: perigee.Route{Host: "a.example", Path: "/"}, Owner: "root"}}
	d := perigee.NewDesired(perigee.Desired{Domain: "fn.example", Functions: map[string]*perigee.Function{
		"root": fn("root", perigee.Route{Host: "a.example"}),
		"api":  fn("api", perigee.Route{Host: "a.example", Path: "/api"}, perigee.Route{Host: "a.example", Path: "/x/"}),
		"bare": fn("bare"),
		"lost": lost,
	}})
	for _, c := range []struct{ host, path, want string }{
		{"a.example", "/", "root"},
		{"a.example", "/apis", "root"},
		{"a.example", "/api", "api"},
		{"a.example", "/api/", "api"},
		{"a.example", "/api/v1", "api"},
		{"a.example", "/x/y", "api"},
		{"a.example", "/x", "root"},
		{"bare.fn.example", "/any", "bare"},
		{"fn.example", "/", ""},
		{"b.example", "/", ""},
	} {
		got := ""
		if f := d.Lookup(c.host, c.path); f != nil {
			got = f.Name
		}
		if got != c.want {
			t.Errorf("Lookup(%s, %s) = %q, want %q", c.host, c.path, got, c.want)
		}
	}
	if !d.HasHost("bare.fn.example") || d.HasHost("fn.example") {
		t.Error("HasHost does not agree with the routes")
	}
}

func TestHardRulesIncludeTheExemptionsFromThePin(t *testing.T) {
	loose := perigee.Policy{Pin: []string{"wdc"}, PinExempt: []string{perigee.ExemptCache}}
	if got := loose.WithHard(&perigee.Policy{Pin: []string{"fra"}}); len(got.PinExempt) > 0 {
		t.Errorf("the pin to %v has gained the exemptions %v", got.Pin, got.PinExempt)
	}
}

func TestPreviewNamesAreValidUniqueAndStable(t *testing.T) {
	long := strings.Repeat("long-", 40)
	seen := map[string]string{}
	for _, of := range []string{"shop", strings.Repeat("s", 45), strings.Repeat("s", 46)} {
		for _, branch := range []string{"fix/a", "fix-a", "Fix-A", "fix_a", "fix--a", "修正", "追加", "-", long + "1", long + "2"} {
			name, err := perigee.Environment{Of: of, Name: perigee.PreviewEnvironment, Branch: branch}.FunctionName()
			if err != nil || !strings.HasPrefix(name, of+"-preview-") || seen[name] != "" {
				t.Errorf("branch %q: got %q, %v; that name belongs to %q", branch, name, err, seen[name])
			}
			seen[name] = branch
		}
	}
	// The name is part of a preview's URL, and nodes check it, so it must not change between releases.
	if name, _ := (perigee.Environment{Of: "shop", Name: perigee.PreviewEnvironment, Branch: "feature/cart"}).FunctionName(); name != "shop-preview-feature-cart-c39f4dfa" {
		t.Errorf("got %q", name)
	}
	if name, err := (perigee.Environment{Of: strings.Repeat("s", 47), Name: perigee.PreviewEnvironment, Branch: "a"}).FunctionName(); err == nil {
		t.Errorf("got %q, want an error for a name that is too long", name)
	}
}

// A node whose clock is ahead must not make the node list unreadable.
func TestClockOffsetRoundTripsThroughJSON(t *testing.T) {
	for _, off := range []time.Duration{0, 1500 * time.Millisecond, -20 * time.Hour} {
		b, err := json.Marshal(perigee.Row{Node: "fra-1", ClockOff: perigee.Offset(off)})
		if err != nil {
			t.Fatal(err)
		}
		var row perigee.Row
		if err := json.Unmarshal(b, &row); err != nil || time.Duration(row.ClockOff) != off {
			t.Errorf("%v comes back as %v, %v", off, time.Duration(row.ClockOff), err)
		}
	}
}

func verifiedDomain(function, host string) []*perigee.Domain {
	return []*perigee.Domain{{Host: host, Function: function, DomainProgress: perigee.DomainProgress{State: perigee.DomainActive, Verified: 1}}}
}

func TestChangedDomainsLeaveTheOriginalAlone(t *testing.T) {
	many := map[string][]*perigee.Domain{}
	for i := range 1000 {
		host := fmt.Sprint("shop", i, ".example")
		many[host] = verifiedDomain("shops", host)
	}
	before := (*perigee.Domains)(nil).With(many)
	after := before.With(map[string][]*perigee.Domain{"shop7.example": nil, "new.example": verifiedDomain("blogs", "new.example")})

	if got := slices.Sorted(slices.Values(after.ChangedSince(before))); !slices.Equal(got, []string{"new.example", "shop7.example"}) {
		t.Errorf("changed hosts: %v", got)
	}
	if before.Owner("shop7.example") == nil || before.Owner("new.example") != nil || before.Counts()["shops"].Total != 1000 {
		t.Error("the original has changed")
	}
	if after.Owner("shop7.example") != nil || after.Counts()["shops"].Verified != 999 || after.Counts()["blogs"].Total != 1 {
		t.Errorf("counts of the copy: %v", after.Counts())
	}
}

func TestDomainServesLikeFirstRouteButYieldsToRoutes(t *testing.T) {
	function := func(m perigee.Manifest) *perigee.Function {
		return &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	}
	wildcard := perigee.WebName{Item: perigee.WebCertificate, Name: "*.customer.example"}
	d := perigee.NewDesired(perigee.Desired{
		Domain: "fn.example",
		Functions: map[string]*perigee.Function{
			"shops":  function(perigee.Manifest{Name: "shops", Routes: []perigee.Route{{Host: "old.example", Redirect: "/"}, {Path: "/app"}}}),
			"site":   function(perigee.Manifest{Name: "site", Routes: []perigee.Route{{Host: "routed.example"}, {Host: "*.wild.example"}}}),
			"hidden": function(perigee.Manifest{Name: "hidden", Private: true}),
		},
		Web: map[perigee.WebName]*perigee.WebEntry{wildcard: {WebName: wildcard}},
		Domains: (*perigee.Domains)(nil).With(map[string][]*perigee.Domain{
			"a.customer.example": verifiedDomain("shops", "a.customer.example"),
			"routed.example":     verifiedDomain("shops", "routed.example"),
			"a.wild.example":     verifiedDomain("shops", "a.wild.example"),
			"private.example":    verifiedDomain("hidden", "private.example"),
			"waiting.example":    {{Host: "waiting.example", Function: "shops"}},
		}),
	})

	for _, c := range []struct{ host, path, want string }{
		{"a.customer.example", "/app/cart", "shops"},
		{"a.customer.example", "/", ""},
		{"routed.example", "/app", "site"},
		{"a.wild.example", "/app", "site"},
		{"private.example", "/", ""},
		{"waiting.example", "/app", ""},
	} {
		got := ""
		if fn := d.Lookup(c.host, c.path); fn != nil {
			got = fn.Name
		}
		if got != c.want {
			t.Errorf("%s%s is served by %q, want %q", c.host, c.path, got, c.want)
		}
	}
	if d.HasHost("waiting.example") || d.CertificateFor("a.customer.example") != nil {
		t.Error("a waiting domain has a host, or a domain uses a wildcard certificate")
	}
}

func TestLabelsOfPreviewNeverTakeAnotherFunctionsHost(t *testing.T) {
	preview := func(of, name string) perigee.Manifest {
		return perigee.Manifest{Name: name, PreviewLabels: true, Environment: perigee.Environment{Of: of}}
	}
	desired := func(more ...perigee.Manifest) *perigee.Desired {
		functions := map[string]*perigee.Function{}
		for _, m := range append(more, preview("shop", "shop-p1"), preview("b--shop", "b--shop-p1")) {
			functions[m.Name] = &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
		}
		claims := map[string][]*perigee.Domain{"claimed--shop-p1.fn.test": {{Function: "other"}}}
		return perigee.NewDesired(perigee.Desired{Domain: "fn.test", Functions: functions, Domains: new(perigee.Domains).With(claims)})
	}
	routed := func(name, host string) perigee.Manifest {
		return perigee.Manifest{Name: name, Routes: []perigee.Route{{Host: host}}}
	}
	private := preview("shop", "shop-p2")
	private.Private = true

	for _, c := range []struct {
		other                     perigee.Manifest
		host, function, subdomain string
	}{
		{private, "acme--shop-p1.fn.test", "shop-p1", "acme"},
		{private, "a--c--shop-p1.fn.test", "shop-p1", "a--c"},
		{private, "a--b--shop-p1.fn.test", "b--shop-p1", "a"},
		{private, "b--shop-p1.fn.test", "b--shop-p1", ""},
		{private, "--shop-p1.fn.test", "", ""},
		{private, "acme--shop-p1.other.test", "", ""},
		{private, "acme--shop-p2.fn.test", "", ""},
		{private, "claimed--shop-p1.fn.test", "", ""},
		{perigee.Manifest{Name: "plain"}, "acme--plain.fn.test", "", ""},
		{perigee.Manifest{Name: "acme--shop-p1"}, "acme--shop-p1.fn.test", "acme--shop-p1", ""},
		{routed("acme--shop-p1", "elsewhere.test"), "acme--shop-p1.fn.test", "", ""},
		{routed("other", "acme--shop-p1.fn.test"), "acme--shop-p1.fn.test", "other", ""},
		{routed("other", "*.fn.test"), "acme--shop-p1.fn.test", "other", "acme--shop-p1"},
		{routed("shop", "*.fn.test"), "acme--shop-p1.fn.test", "shop-p1", "acme"},
		{routed("shop", "*.fn.test"), "acme.fn.test", "shop", "acme"},
	} {
		d, function := desired(c.other), ""
		if fn := d.Lookup(c.host, "/"); fn != nil {
			function = fn.Name
		}
		if _, subdomain := d.CutSubdomain(c.host); function != c.function || subdomain != c.subdomain {
			t.Errorf("beside %s, %s reaches %q as %q, want %q as %q", c.other.Name, c.host, function, subdomain, c.function, c.subdomain)
		}
	}

	// The certificate of the preview's own host does not cover its labels.
	d := desired()
	d.Web = map[perigee.WebName]*perigee.WebEntry{}
	for _, host := range []string{"shop-p1.fn.test", "*.fn.test"} {
		name := perigee.WebName{Item: perigee.WebCertificate, Name: host}
		d.Web[name] = &perigee.WebEntry{WebName: name}
	}
	if got := d.CertificateFor("acme--shop-p1.fn.test").Name; got != "*.fn.test" {
		t.Errorf("a label gets the certificate for %s", got)
	}

	d.Domain = "localhost"
	if got := perigee.NewDesired(*d).SubjectFor("acme--shop-p1.localhost"); got != "acme--shop-p1.localhost" {
		t.Errorf("below a top-level domain, a label gets a certificate for %s", got)
	}
}
