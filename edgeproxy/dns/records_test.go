package dns

import (
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee"
)

func TestServerAnswersWithConfiguredRecordsAndACMEChallenges(t *testing.T) {
	v := world(func(n map[perigee.NodeID]*perigee.Peer) {
		n["fra-1"].Roles, n["fra-1"].Challenges = []perigee.Role{perigee.RoleIssuer}, map[string]string{"down.fn.example.com": "proof"}
	})
	s := start(t, v, func(conf *Config) {
		conf.Records = []string{
			`fn.example.com CAA 0 issue "letsencrypt.org"`, `Hello.fn.example.com. 60 IN TXT "a; b"`, `hello.fn.example.com 60 TXT "a; b"`,
			`key._domainkey.fn.example.com TXT "` + strings.Repeat("k", 600) + `"`,
		}
	})
	for _, c := range []struct {
		name  string
		qtype uint16
		rcode int
		want  string
	}{
		{"fn.example.com", dns.TypeCAA, dns.RcodeSuccess, `fn.example.com. 300 IN CAA 0 issue "letsencrypt.org"`},
		{"HELLO.fn.example.com", dns.TypeTXT, dns.RcodeSuccess, `HELLO.fn.example.com. 60 IN TXT "a; b"`},
		{"hello.fn.example.com", dns.TypeCAA, dns.RcodeSuccess, ""},
		{"_domainkey.fn.example.com", dns.TypeTXT, dns.RcodeSuccess, ""},
		{"_acme-challenge.down.fn.example.com", dns.TypeTXT, dns.RcodeSuccess, `_acme-challenge.down.fn.example.com. 1 IN TXT "proof"`},
		{"_acme-challenge.fn.example.com", dns.TypeTXT, dns.RcodeNameError, ""},
	} {
		m := ask(t, s, "udp", question(c.name, c.qtype, ""))
		var fields []string
		for _, rr := range m.Answer {
			fields = append(fields, strings.Fields(rr.String())...)
		}
		if got := strings.Join(fields, " "); got != c.want || m.Rcode != c.rcode {
			t.Errorf("%s: want %q, got\n%s", c.name, c.want, m)
		}
	}
	long := question("key._domainkey.fn.example.com", dns.TypeTXT, "")
	if m := ask(t, s, "udp", long); !m.Truncated {
		t.Errorf("a long record over UDP: %s", m)
	}
	if m := ask(t, s, "tcp", long); len(m.Answer) != 1 || len(strings.Join(m.Answer[0].(*dns.TXT).Txt, "")) != 600 {
		t.Errorf("a long record over TCP: %s", m)
	}
}

func TestInvalidRecordsAreRejected(t *testing.T) {
	for line, want := range map[string]string{
		``:                             "empty",
		`fn.example.com A 192.0.2.1`:   "only TXT and CAA",
		`example.com TXT "x"`:          "within fn.example.com",
		`*.fn.example.com TXT "x"`:     "wildcards",
		`fn.example.com TXT v=1; p=no`: "double quotes",
		`fn.example.com CAA issue "x"`: "CAA",
		`$INCLUDE zone.txt`:            "one record",
	} {
		if _, err := Checksums([]string{line}, []string{"fn.example.com"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}

func TestZoneChecksumDependsOnRecordsButNotTheirOrder(t *testing.T) {
	sum := func(records ...string) uint32 {
		sums, err := Checksums(records, []string{"example"})
		if err != nil {
			t.Fatal(err)
		}
		return sums["example"]
	}
	const a, b = `example TXT "a"`, `example TXT "b"`
	if sum(a, b) != sum(b, a) || sum(a, b) == sum(a) {
		t.Errorf("checksums: %x, reversed %x, of one record %x", sum(a, b), sum(b, a), sum(a))
	}
}
