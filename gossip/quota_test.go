package gossip

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// A full state refuses new records and reports what uses the space. It still accepts replacements, joining nodes,
// revocations and removals.
func TestMetadataAtSizeLimitAcceptsOnlyReplacementsAndRemovals(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra", func(c *Config) { c.MaxState = 48 * perigee.KiB })
	issuer := []perigee.Role{perigee.RoleIssuer}
	cert := func() [][]byte { return [][]byte{w.issued("fra-1", "www.example.com", issuer)} }
	region := func(code perigee.Region) [][]byte {
		return [][]byte{w.sign("operator", nil, &record.Region{Info: perigee.RegionInfo{Code: code}})}
	}
	purge := func() [][]byte {
		return [][]byte{w.sign("operator", nil, &record.Purge{PurgeMatch: perigee.PurgeMatch{Function: "f0"}})}
	}
	secret := func(name string) [][]byte { return [][]byte{w.secret("operator", "f0", name, "value")} }
	for _, records := range [][][]byte{cert(), region("here"), purge(), secret("KEY")} {
		n.submit(t, records...)
	}
	var err error
	for i := 0; err == nil; i++ {
		rev, ptr := w.deploy("operator", manifest(fmt.Sprint("f", i)))
		_, err = n.Submit(t.Context(), rev, ptr)
	}
	if text := err.Error(); RuleOf(err) != RuleStorage || !strings.Contains(text, "48KiB") || !strings.Contains(text, "functions take 9") || !strings.Contains(text, "perigee rm") {
		t.Errorf("a deploy: %v", err)
	}
	for _, c := range []struct {
		what    string
		records [][]byte
	}{
		{"a renewed certificate", cert()},
		{"a changed region", region("here")},
		{"a purge as before", purge()},
		{"another value of a secret", secret("KEY")},
		{"a node that joins", w.joined("tok", "fra-2", "fra-2")},
		{"a revocation", [][]byte{w.sign("operator", nil, &record.Revoke{Key: "kstolen"})}},
		{"a removal", [][]byte{w.sign("operator", n.Heads("f1"), &record.Pointer{Function: "f1"})}},
	} {
		if _, err := n.Submit(t.Context(), c.records...); err != nil {
			t.Errorf("%s: %v", c.what, err)
		}
	}
	if _, err := n.Submit(t.Context(), secret("OTHER")...); RuleOf(err) != RuleStorage {
		t.Errorf("a new secret: %v", err)
	}
}
