package source

import (
	"strings"
	"testing"
)

func TestBundlerWarnsIfExpressRateLimitUsesInMemoryStore(t *testing.T) {
	for entry, want := range map[string]bool{
		"require('http'); require('async_hooks'); require('express-rate-limit')({ limit: 5 })": true,

		"require('express-rate-limit')({ store: new RedisStore() })": false,
		"require('express-rate-limit')({ limit: 5, store })":         false,
		"require('http')": false,
	} {
		files := map[string]string{"app.js": entry, "node_modules/express-rate-limit/index.js": "module.exports = (o) => ({ store: new Map(), ...o })"}
		p, err := Bundle(write(t, files), "app.js", Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(strings.Join(p.MemoryStores, "\n"), rateLimitLostWarning); got != want {
			t.Errorf("%s: got warnings %q, want a warning: %v", entry, p.MemoryStores, want)
		}
	}
}
