package diagnosis

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestHostThatNoGatewayMayServeIsReported(t *testing.T) {
	routed := func(name, host, path string, residency ...string) *perigee.Function {
		m := perigee.Manifest{Name: name, Routes: []perigee.Route{{Host: host, Path: path}}, Placement: perigee.Policy{Residency: residency}}
		return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}
	}
	job := routed("job", "", "", "syd")
	job.Live.Manifest.On = []perigee.Trigger{{Cron: "@daily"}}

	type functions = []*perigee.Function
	for name, tt := range map[string]struct {
		functions functions
		change    func(fra *perigee.Peer)
		want      string
	}{
		"separate hosts": {functions: functions{routed("a", "a.test", "", "fra"), routed("b", "b.test", "", "wdc")}},
		"shared host": {
			functions: functions{routed("a", "a.test", "", "fra"), routed("b", "a.test", "/b", "wdc")},
			want:      `critical \[a b\] no gateway may serve a.test`,
		},
		"wildcard": {
			functions: functions{routed("shop", "shop.t.test", "", "fra"), routed("tenants", "*.t.test", "", "wdc")},
			want:      `critical \[tenants\] no gateway may serve \*.t.test, .*shop`,
		},
		"no gateway inside": {
			functions: functions{routed("a", "a.test", "", "fra")},
			change:    func(fra *perigee.Peer) { fra.HTTPS = "" },
			want:      `critical \[a\] no gateway may serve a.test`,
		},
		"gateway is down": {
			functions: functions{routed("a", "a.test", "", "fra")},
			change:    func(fra *perigee.Peer) { fra.State, fra.Row = perigee.NodeDead, perigee.Row{} },
		},
		"default host of a job": {functions: functions{job}, want: `warning \[job\]`},
	} {
		v := withGeoDNS().View
		desired := *v.Desired
		desired.Functions = map[string]*perigee.Function{}
		for _, fn := range tt.functions {
			desired.Functions[fn.Name] = fn
		}
		v.Desired = perigee.NewDesired(desired)
		if tt.change != nil {
			tt.change(v.Observed.Nodes["fra-1"])
		}

		got, pattern := "", "^$"
		for _, p := range ingressProblems(v) {
			got += fmt.Sprintln(p.Severity, p.Functions, p.Message)
		}
		if tt.want != "" {
			pattern = "^" + tt.want + ".*\n$"
		}
		if !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
