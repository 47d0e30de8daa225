package main

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// The example cluster of docs/deploy/placement.md has three nodes. Two have the function, and the client is near the third.
func TestExplainOutputMatchesDocs(t *testing.T) {
	nodes := map[perigee.NodeID]*perigee.Peer{}
	for id, warmth := range map[perigee.NodeID]perigee.Warmth{"fra-1": perigee.Warm, "wdc-1": perigee.Warm, "syd-1": perigee.Absent} {
		nodes[id] = &perigee.Peer{
			NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[:3])}, State: perigee.NodeAlive,
			Row: perigee.Row{Node: id, Revisions: map[perigee.RevisionID]perigee.Warmth{"3f9a1b2c4d5e": warmth}},
		}
	}
	fn := &perigee.Function{Name: "hello", Live: &perigee.Revision{ID: "3f9a1b2c4d5e", Manifest: perigee.Manifest{Name: "hello"}}}
	view := &perigee.View{
		Desired:  perigee.NewDesired(perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"hello": fn}}),
		Observed: &perigee.Observed{Nodes: nodes},
	}
	now := time.Now()
	report := placement.ExplainRoute(placement.Demand{Function: fn, Entry: "syd-1"}, view, func(id perigee.NodeID) placement.Fact {
		f := placement.Fact{Measured: true, LoadAt: now, Load: perigee.Load{Slots: 4, Service: 1100}}
		switch id {
		case "wdc-1":
			f.RTT = 214 * time.Millisecond
		case "fra-1":
			f.RTT = 250 * time.Millisecond
		default:
			f.Load = perigee.Load{}
		}
		return f
	}, now)
	var out bytes.Buffer
	cmd := &cobra.Command{}
	cmd.SetOut(&out)
	if err := explainRoute(cmd, &admin.RouteExplanation{From: "Sydney", Client: "syd", RouteReport: report}); err != nil {
		t.Fatal(err)
	}
	doc, err := os.ReadFile("../../docs/deploy/placement.md")
	if err != nil {
		t.Fatal(err)
	}
	_, quoted, ok := strings.Cut(string(doc), "\n$ perigee explain route https://hello.example.com/ --from syd\n")
	quoted, _, _ = strings.Cut(quoted, "```")
	for line := range strings.Lines(quoted) {
		if line != "…\n" && !strings.Contains("\n"+out.String(), "\n"+line) {
			t.Errorf("docs/deploy/placement.md shows %q, the program prints\n%s", line, out.String())
		}
	}
	if !ok {
		t.Error("docs/deploy/placement.md does not show what the program prints")
	}
}
