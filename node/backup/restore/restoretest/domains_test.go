package restoretest

import (
	"net"
	"testing"

	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// An operator's claim ignores the host's CNAME record, and no other function can take it over.
func TestRestoreMakesNoDomainAnOperators(t *testing.T) {
	const operators, customers = "operator.example", "customer.example"
	silent, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	w := newWorld(t, devcluster.Config{Configure: func(c *node.Config) { c.DomainResolvers = []string{silent.LocalAddr().String()} }})

	w.deploy("")
	w.bucket("PUT", "k", "old")
	_, err = w.operator.AddDomains(w.ctx, "shop", []string{operators})
	w.must(err)
	_, err = w.operator.RestoreDomains(w.ctx, "shop", []string{customers})
	w.must(err)
	backup := w.backup()

	_, err = w.operator.Remove(w.ctx, "shop")
	w.must(err)
	w.must(w.restoring(backup)())

	expect := func(host string, byOperator bool) {
		t.Helper()
		if d := w.nodes.Members()[0].View().Desired.Domains.Find("shop", host); d == nil || d.ByOperator != byOperator {
			t.Errorf("%s: %+v, with the warnings %q", host, d, w.warnings)
		}
	}
	expect(operators, true)
	expect(customers, false)

	_, err = w.operator.AddDomains(w.ctx, "shop", []string{customers})
	w.must(err)
	expect(customers, true)
}
