package deploy

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func TestScopedKeyCannotTakePathOnAnotherFunctionsHost(t *testing.T) {
	function := func(name, host, path string) *perigee.Function {
		return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name, Routes: []perigee.Route{{Host: host, Path: path}}}}}
	}
	d := perigee.NewDesired(perigee.Desired{Domain: "fn.test", Functions: map[string]*perigee.Function{
		"shop":      function("shop", "shop.test", "/"),
		"admin":     function("admin", "", "/"),
		"blog":      function("blog", "shop.test", "/blog"),
		"blog-next": function("blog-next", "next.test", "/"),
	}})
	blogs := record.Scope{Functions: []string{"blog*"}}
	for name, tt := range map[string]struct {
		scope      record.Scope
		host, path string
		allowed    bool
	}{
		"new path":           {blogs, "shop.test", "/checkout", false},
		"default host":       {blogs, "admin.fn.test", "/login", false},
		"route that it has":  {blogs, "shop.test", "/blog", true},
		"unused host":        {blogs, "blog.test", "/", true},
		"host in its scope":  {blogs, "next.test", "/old", true},
		"host that it lists": {record.Scope{Functions: blogs.Functions, Hosts: []string{"shop.test"}}, "shop.test", "/checkout", true},
	} {
		if got := hostScopeViolation("key", tt.scope, &function("blog", tt.host, tt.path).Live.Manifest, d); (got == "") != tt.allowed {
			t.Errorf("%s: violation = %q, want allowed = %v", name, got, tt.allowed)
		}
	}
}

func routedAt(name, host string, residency ...string) *perigee.Function {
	m := perigee.Manifest{Name: name, Routes: []perigee.Route{{Host: host}}, Placement: perigee.Policy{Residency: residency}}
	return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}
}

func TestScopedKeyCannotTakeHostFromWildcardRoute(t *testing.T) {
	d := perigee.NewDesired(perigee.Desired{Domain: "fn.test", Functions: map[string]*perigee.Function{
		"tenants": routedAt("tenants", "*.tenants.test"),
		"shop":    routedAt("shop", "www.shop.test"),
		"blogs":   routedAt("blogs", "*.blogs.test"),
	}})
	for _, tt := range []struct {
		host     string
		patterns []string
		allowed  bool
	}{
		{"a.tenants.test", nil, false},
		{"a.tenants.test", []string{"*.tenants.test"}, false},
		{"*.tenants.test", []string{"*.tenants.test"}, false},
		{"*.fn.test", nil, false},
		{"*.shop.test", nil, false},
		{"*.shop.test", []string{"*.shop.test"}, true},
		{"*.new.test", []string{"?.new.test"}, false},
		{"*.new.test", nil, true},
		{"a.blogs.test", nil, true},
	} {
		scope := record.Scope{Functions: []string{"blog*"}, Hosts: tt.patterns}
		violation := hostScopeViolation("key", scope, &routedAt("blog", tt.host).Live.Manifest, d)
		if allowed := violation == "" && scope.AllowsHost(tt.host); allowed != tt.allowed {
			t.Errorf("%s with --hosts %v: allowed = %t (%s)", tt.host, tt.patterns, allowed, violation)
		}
	}
}

func TestResidencyCannotLeaveAnotherHostWithoutGateway(t *testing.T) {
	v := &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	for _, region := range []perigee.Region{"fra", "wdc"} {
		v.Observed.Nodes[perigee.NodeID(region)] = &perigee.Peer{NodeClaims: perigee.NodeClaims{Region: region}, Row: perigee.Row{HTTPS: ":443", Manifests: feature.Level}}
	}
	v.Desired = perigee.NewDesired(perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{
		"tenants": routedAt("tenants", "*.tenants.test", "fra"),
		"shop":    routedAt("shop", "a.shop.test", "fra"),
	}})

	for _, tt := range []struct {
		host, path, residency string
		allowed               bool
	}{
		{"us.tenants.test", "", "wdc", false},
		{"eu.tenants.test", "", "fra", true},
		{"us.shop.test", "", "wdc", true},
		{"a.shop.test", "/us", "wdc", false},
		{"a.shop.test", "/eu", "fra", true},
		{"a.shop.test", "", "wdc", true},  // the route stays with shop
		{"au.shop.test", "", "syd", true}, // it harms only itself
	} {
		next := routedAt("next", tt.host, tt.residency)
		next.Live.Manifest.Routes[0].Path = tt.path
		if err := checkKeepsGateways(v, next); (err == nil) != tt.allowed {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}
