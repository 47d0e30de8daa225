package domains

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
)

const testHost = "www.customer.example"

func viewWith(claims map[string][]*perigee.Domain) *perigee.View {
	functions := map[string]*perigee.Function{}
	for _, name := range []string{"shops", "blogs", "other"} {
		functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name}}}
	}
	desired := perigee.Desired{Domain: "fn.example.com", Functions: functions, Domains: (*perigee.Domains)(nil).With(claims)}
	return &perigee.View{Desired: perigee.NewDesired(desired)}
}

func TestHostIsTakenExceptForTheFunctionThatItsRecordNames(t *testing.T) {
	progress := perigee.DomainProgress{Verified: 1, Selected: "blogs"}
	v := viewWith(map[string][]*perigee.Domain{testHost: {{Host: testHost, Function: "shops", DomainProgress: progress}}})

	if err := checkClaim(v, "blogs", testHost, false); err != nil {
		t.Errorf("the function that is named: %v", err)
	}
	if refusal, ok := errors.AsType[*Error](checkClaim(v, "other", testHost, true)); !ok || refusal.Code != CodeTaken {
		t.Errorf("another function: %v", refusal)
	}
}

func TestActiveDomainSaysThatItsRecordNamesAnotherFunction(t *testing.T) {
	for selected, wantReason := range map[string]bool{"": false, "blogs": true} {
		progress := perigee.DomainProgress{State: perigee.DomainActive, Verified: 1, Selected: selected}
		d := &perigee.Domain{Host: testHost, Function: "shops", DomainProgress: progress}
		v := viewWith(map[string][]*perigee.Domain{testHost: {d}})

		state, reason := shownState(v.Desired, d, time.Now())
		if state != perigee.DomainActive || strings.Contains(reason, "CNAME") != wantReason || strings.Contains(reason, "blogs") {
			t.Errorf("selected %q: %s, %q", selected, state, reason)
		}
	}
}

func TestMetricCountsTheStatesThatUsersSee(t *testing.T) {
	active := perigee.DomainProgress{State: perigee.DomainActive, Verified: 1}
	expired := &perigee.WebEntry{}
	v := viewWith(map[string][]*perigee.Domain{
		"a.example": {{Host: "a.example", Function: "shops", DomainProgress: active}},
		"b.example": {{Host: "b.example", Function: "shops", DomainProgress: active}},
		"c.example": {{Host: "c.example", Function: "shops", DomainProgress: active, Certificate: expired}},
	})

	registry := prometheus.NewRegistry()
	registry.MustRegister(NewCollector(func() *perigee.View { return v }))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	got := map[string]float64{}
	for _, m := range families[0].GetMetric() {
		got[m.GetLabel()[0].GetValue()+" "+m.GetLabel()[1].GetValue()] = m.GetGauge().GetValue()
	}
	if want := (map[string]float64{"shops waiting": 0, "shops ordering": 0, "shops active": 2, "shops failing": 1}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
