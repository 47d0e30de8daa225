package source

import (
	"strings"
	"testing"
)

func TestOptionalModules(t *testing.T) {
	for _, tt := range []struct {
		program, module string
		included        bool
	}{
		{"console.log(1)", "node/buffer", false},
		{"import 'node:buffer'", "node/buffer", false},
		{"import 'node:buffer'; console.log(globalThis.Buffer)", "node/buffer", true},
		{"console.log(globalThis.caches)", "platform/caches", true},
		{"console.log(myCaches, caches2) // caches", "platform/caches", false},
		{"function unused() { return caches }", "platform/caches", false},
		{"console.log('CF-Connecting-IP')", "platform/client-headers", true},
	} {
		p, err := Bundle(write(t, map[string]string{"app.js": tt.program + "\nexport default 1"}), "app.js", Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(p.Files[scriptName]), "// perigee:js/"+tt.module+".ts"); got != tt.included || len(p.Notes) > 0 {
			t.Errorf("%s: %s included: %t, warnings: %q", tt.program, tt.module, got, p.Notes)
		}
	}
}
