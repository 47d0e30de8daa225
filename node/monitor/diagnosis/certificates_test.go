package diagnosis

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
)

func TestCertificateFaultOfManyHostsAndGatewaysIsOneProblem(t *testing.T) {
	var s Snapshot
	d := perigee.Desired{Domain: "fn.example", Functions: map[string]*perigee.Function{}}
	for i := range 1000 {
		name := fmt.Sprint("app", i)
		d.Functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name}}}
		s.CertificateFaults = append(s.CertificateFaults, certs.Fault{Host: name + ".fn.example", Kind: certs.Untrusted})
	}
	s.View = &perigee.View{Desired: perigee.NewDesired(d)}

	var status admin.Status
	for _, id := range []perigee.NodeID{"fra-1", "wdc-1"} {
		s.Self.ID = id
		status.Problems = append(status.Problems, s.presentedCertificateProblems()...)
	}
	RestrictToScope(&status, func(function string) bool { return function == "app7" })

	h := Verdict(s.View.Desired, status.Problems)
	if h.Verdict != admin.VerdictCritical || len(h.Problems) != 1 {
		t.Fatalf("got %+v", h)
	}
	if m := h.Problems[0].Message; !strings.HasSuffix(m, "fra-1, wdc-1") || strings.Count(m, "app") != 1 {
		t.Errorf("a key for app7 sees %q", m)
	}

	s.BehindProxy = true
	if h := Verdict(s.View.Desired, s.presentedCertificateProblems()); h.Verdict != admin.VerdictHealthy || len(h.Problems) != 1 {
		t.Errorf("behind a proxy: %s", h.Summary)
	}
}
