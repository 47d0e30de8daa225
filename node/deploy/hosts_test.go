package deploy

import (
	"testing"

	"github.com/perigee-edge/perigee"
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
	blogs := record.Scope{Functions: []string{"blog*"}, ProtectsHosts: true}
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
		"host that it lists": {record.Scope{Functions: blogs.Functions, Hosts: []string{"shop.test"}, ProtectsHosts: true}, "shop.test", "/checkout", true},
		"key of 0.5":         {record.Scope{Functions: blogs.Functions}, "shop.test", "/checkout", true},
	} {
		if got := hostScopeViolation("key", tt.scope, &function("blog", tt.host, tt.path).Live.Manifest, d); (got == "") != tt.allowed {
			t.Errorf("%s: violation = %q, want allowed = %v", name, got, tt.allowed)
		}
	}
}
