package diagnosis

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime"
)

func TestSaturatedNodeNamesResourceAndHoldersButNoVictim(t *testing.T) {
	s := &Snapshot{View: viewOfManifests(), Now: time.Now(), Self: perigee.NodeClaims{ID: "fra-1"}}
	s.CPU.Contention, s.CPU.ByFunction = 1, map[string]time.Duration{"render": 3 * time.Second, "victim": time.Second}
	s.Memory = []runtime.MemoryUse{
		{Function: "proxy", BytesAtShortage: 200 * perigee.MiB},
		{Function: "chat", BytesAtShortage: 150 * perigee.MiB},
		{Function: "victim", Bytes: 4 * perigee.MiB, BytesAtShortage: 4 * perigee.MiB, LastRefusal: s.Now},
	}
	status := admin.Status{Health: admin.NewHealth(s.localWarnings())}
	expect := func(absent string, present ...string) {
		t.Helper()
		text := fmt.Sprint(status.Health)
		for _, want := range present {
			if !strings.Contains(text, want) || strings.Contains(text, absent) {
				t.Errorf("want %q and no %q in %s", want, absent, text)
			}
		}
	}
	expect("victim", "node fra-1 is short of CPU time; node fra-1 is short of memory", "by render (75%):", "by proxy (200 MiB), chat (150 MiB):", "[chat proxy]")

	RestrictToScope(&status, func(function string) bool { return function == "chat" })
	expect("proxy", "by a function outside your scope (200 MiB), chat (150 MiB):")
	expect("render", "the CPUs of fra-1")

	s.CPU.Contention, s.Now = 0.5, s.Now.Add(memoryShortageWindow)
	if problems := s.localWarnings(); len(problems) > 0 {
		t.Errorf("after the overload: %v", problems)
	}
}

func TestRefusedCallsAndConnectionsAreReportedForAMinute(t *testing.T) {
	s := &Snapshot{View: viewOfManifests(), Now: time.Now(), Self: perigee.NodeClaims{ID: "fra-1"}}
	s.ClientCrowdedAt = s.Now
	if p := s.localWarnings(); len(p) != 1 || p[0].Severity != admin.SeverityInfo || !strings.Contains(p[0].Message, "max_connections_per_ip") {
		t.Errorf("one client at its limit: %v", p)
	}
	s.ConnectionsFullAt, s.OutboundRefusedAt, s.OutboundCalls = s.Now, s.Now, map[string]int{"proxy": 3072, "victim": 2}
	status := admin.Status{Health: admin.NewHealth(s.localWarnings())}
	text := fmt.Sprint(status.Health)
	for _, want := range []string{"node fra-1 is short of outbound connections; node fra-1 refuses connections", "mostly by proxy (3072):"} {
		if !strings.Contains(text, want) {
			t.Errorf("want %q in %s", want, text)
		}
	}
	RestrictToScope(&status, func(function string) bool { return function == "victim" })
	if text := fmt.Sprint(status.Health); strings.Contains(text, "proxy") {
		t.Errorf("a function outside the scope is named: %s", text)
	}
	s.Now = s.Now.Add(refusalWindow)
	if problems := s.localWarnings(); len(problems) > 0 {
		t.Errorf("a minute later: %v", problems)
	}
}

func TestGatewayWithoutHTTP2LimitsIsReported(t *testing.T) {
	s := &Snapshot{View: viewOfManifests(), Now: time.Now(), Self: perigee.NodeClaims{ID: "fra-1"}}
	s.LacksHTTP2Limits = true
	if p := s.localWarnings(); len(p) != 1 || p[0].Kind != admin.ProblemHTTP2Unlimited || p[0].Subject.Node != "fra-1" {
		t.Errorf("got %v", p)
	}
}

func TestUnsupportedCPUIsReported(t *testing.T) {
	s := &Snapshot{View: viewOfManifests(), Now: time.Now(), Self: perigee.NodeClaims{ID: "fra-1"}}
	s.CPUError = errors.New("the CPU lacks SSE4.1")
	if p := s.localWarnings(); len(p) != 1 || p[0].Kind != admin.ProblemCPUUnsupported || p[0].Message != "on fra-1, the CPU lacks SSE4.1" {
		t.Errorf("got %v", p)
	}
}

func TestSimulatedNodeGetsNoAdviceAboutMachines(t *testing.T) {
	for simulated, want := range map[bool]int{false: 4, true: 0} {
		s := &Snapshot{View: viewOfManifests(), Now: time.Now(), Simulated: simulated}
		s.CPU.Contention, s.CPU.ByFunction = 1, map[string]time.Duration{"f": time.Second}
		s.Memory = []runtime.MemoryUse{{Function: "f", BytesAtShortage: perigee.MiB, LastRefusal: s.Now}}
		s.OutboundRefusedAt, s.OutboundCalls = s.Now, map[string]int{"f": 9}
		s.ConnectionsFullAt = s.Now

		got := messages(s.saturationWarnings())
		if len(got) != 4 || strings.Count(fmt.Sprint(got), "add a node") != want {
			t.Errorf("simulated = %v: got %q", simulated, got)
		}
	}
}
