//go:build linux

package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee/internal/test/lab"
)

// A firewall blocks the HTTPS port of the node that is also the name server. Only the other node can notice that.
func TestDNSOmitsBlockedGateway(t *testing.T) {
	s := begin(t, "fra")
	fra := s.member("fra")
	s.must(fra.Stop(t.Context()))
	path := filepath.Join(fra.Dir, "node.toml")
	settings, err := os.ReadFile(path)
	s.must(err)
	changed := strings.Replace(string(settings), `https = ""`, "https = ':443'\ndns = ':53'\ndns_servers = ['ns1.lab']", 1)
	s.must(os.WriteFile(path, []byte(changed), 0o600))
	s.must(fra.Restart(t.Context()))
	wdc, err := s.Join(t.Context(), "wdc-1", "wdc", lab.NodeConfig{}, "--https", ":443")
	s.must(err)
	s.settle(time.Minute, fra, wdc)
	s.deploy(fra, "hello", "one", "")

	expect := func(what, address string, reported bool) {
		t.Helper()
		s.until(time.Minute, what, func() error {
			conn, err := fra.Dial(t.Context(), "tcp", "127.0.0.1:53")
			if err != nil {
				return err
			}
			defer conn.Close()
			m, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion("hello.lab.", dns.TypeA), &dns.Conn{Conn: conn})
			if err != nil || len(m.Answer) != 1 || m.Answer[0].(*dns.A).A.String() != address {
				time.Sleep(200 * time.Millisecond)
				return fmt.Errorf("want %s, got %v, %v", address, m, err)
			}
			health, err := fra.Client.Health(t.Context())
			if err != nil || strings.Contains(fmt.Sprint(health.Problems), "gateway fra-1 is unreachable") != reported {
				return fmt.Errorf("problems: %v, %v", health.Problems, err)
			}
			return nil
		})
	}
	firewall := func(verb string) {
		t.Helper()
		_, err := fra.Run(t.Context(), "ip", "rule", verb, "ipproto", "tcp", "sport", "443", "blackhole")
		s.must(err)
	}
	expect("DNS names the nearest gateway", fra.Addr().String(), false)
	firewall("add")
	expect("DNS names the other gateway", wdc.Addr().String(), true)
	firewall("del")
	expect("DNS names the recovered gateway", fra.Addr().String(), false)
}
