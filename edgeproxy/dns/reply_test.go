package dns

import (
	"testing"

	"github.com/miekg/dns"
)

func TestNegativeAnswersExpireInSeconds(t *testing.T) {
	s := start(t, world(nil), nil)
	for _, name := range []string{"missing.fn.example.com", "hello.fn.example.com"} {
		if m := ask(t, s, "udp", question(name, dns.TypeMX, "")); len(m.Ns) != 1 || m.Ns[0].Header().Ttl != 5 {
			t.Errorf("%s: %s", name, m)
		}
	}
}

func TestReplyEchoesDOBitAndEmptyClientSubnet(t *testing.T) {
	q := question("hello.fn.example.com", dns.TypeA, "0.0.0.0/0")
	q.IsEdns0().SetDo()

	m := ask(t, start(t, world(nil), nil), "udp", q)
	if opt := m.IsEdns0(); len(m.Answer) == 0 || !opt.Do() || len(opt.Option) != 1 || opt.Option[0].String() != "0.0.0.0/0/0" {
		t.Error(m)
	}
}

// RFC 8906, section 8.1.4.
func TestUnknownOpcodeWithoutQuestionIsNotImplemented(t *testing.T) {
	m := ask(t, start(t, world(nil), nil), "udp", &dns.Msg{MsgHdr: dns.MsgHdr{Id: 7, Opcode: 15}})
	if m.Opcode != 15 || m.Rcode != dns.RcodeNotImplemented {
		t.Error(m)
	}
}
