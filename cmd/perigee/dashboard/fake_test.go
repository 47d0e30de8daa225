package dashboard

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/kv"
)

// fakeCluster generates the data of a cluster of any size. Its last region is down.
type fakeCluster struct {
	nodes     []admin.NodeStatus
	functions []admin.FunctionStatus
	text      string // appears wherever clients or authors choose the text

	unreachable atomic.Bool
	calls       atomic.Int64
	streams     atomic.Int64 // open streams
}

var fakeRegions = []perigee.Region{"fra", "wdc", "syd", "gru", "nrt", "sjc", "sin", "lhr", "bom", "jnb", "ams", "arn", "atl", "bog", "ord"}

func newFakeCluster(nodes, functions int) *fakeCluster {
	c := &fakeCluster{text: "cart"}
	now, regions := time.Now(), min(nodes, len(fakeRegions))
	for i := range nodes {
		n := admin.NodeStatus{Self: i == 0, RTT: perigee.Duration(time.Duration(20+i*37%250) * time.Millisecond), Over: "udp"}
		n.Region = fakeRegions[i%regions]
		n.ID, n.State, n.Expires = perigee.NodeID(fmt.Sprint(n.Region, "-", 1+i/regions)), perigee.NodeAlive, now.AddDate(0, 0, 80)
		n.Version, n.Incarnation, n.Memory = "0.2.0", uint64(now.AddDate(0, 0, -9).UnixMilli()), 6<<30
		n.Addr, n.Load = netip.MustParseAddrPort(fmt.Sprintf("192.0.2.%d:7946", i+1)), perigee.Load{InFlight: int32(5 + i*17%60), Slots: 128}
		n.Revisions = map[perigee.RevisionID]perigee.Warmth{}
		if i < 3 {
			n.Roles = []perigee.Role{perigee.RoleSigner}
		}
		if regions > 1 && i%regions == regions-1 {
			n.State, n.Seen = perigee.NodeDead, now.Add(-7*time.Minute)
		}
		c.nodes = append(c.nodes, n)
	}
	names := []string{"checkout", "search", "storefront", "auth", "images", "reports"}
	for i := range functions {
		name := names[i%len(names)]
		if i >= len(names) {
			name += fmt.Sprint("-", i/len(names))
		}
		live := &perigee.Revision{ID: fakeRevision(name, 0), Created: now.Add(-time.Duration(14+i*i*19) * time.Minute)}
		live.Manifest.Placement = perigee.Policy{Survive: "region", Forbid: []string{"af"}}
		live.Manifest.State = map[string]perigee.Bucket{"carts": {}}
		live.Manifest.Objects = map[string]perigee.ObjectClass{"Basket": {}}
		live.Manifest.Workflows = map[string]perigee.Workflow{"order": {Class: "Order"}}
		f := admin.FunctionStatus{Function: &perigee.Function{Name: name, Live: live}, URLs: []string{"https://" + name + ".example.com/"}}
		for _, n := range []admin.NodeStatus{c.nodes[i%max(1, regions-1)], c.nodes[(i+1)%max(1, regions-1)]} {
			n.Revisions[live.ID] = perigee.Warm
			f.Replicas = append(f.Replicas, admin.Replica{Node: n.ID, Region: n.Region, State: n.State, Planned: true, Wanted: perigee.Warm, Warmth: perigee.Warm})
		}
		if i == 0 {
			f.SplitStatus = &placement.Split{
				SplitSettings: perigee.SplitSettings{Percent: 10, MaxErrors: 5}, State: placement.SplitRunning, Live: live.ID, Candidate: fakeRevision(name, 1), Started: now,
				Total: perigee.SplitCounts{Live: perigee.RequestCounts{Requests: 9000, Errors: 3}},
			}
		}
		c.functions = append(c.functions, f)
	}
	return c
}

// noise returns a number in [0, 1) that depends only on its arguments.
func noise(args ...any) float64 {
	h := fnv.New32a()
	fmt.Fprintln(h, args...)
	return float64(h.Sum32()*2654435761>>8) / (1 << 24)
}

func fakeRevision(function string, age int) perigee.RevisionID {
	return perigee.RevisionID(fmt.Sprintf("%08x", uint32(noise(function, age)*math.MaxUint32)))
}

func (c *fakeCluster) call() error {
	if c.calls.Add(1); c.unreachable.Load() {
		return errors.New("connection refused")
	}
	return nil
}

func (c *fakeCluster) Nodes(context.Context) ([]admin.NodeStatus, error) { return c.nodes, c.call() }

func (c *fakeCluster) Regions(context.Context) ([]perigee.RegionInfo, error) { return nil, c.call() }

func (c *fakeCluster) BriefFunctions(context.Context) ([]admin.FunctionStatus, error) {
	return c.functions, c.call()
}

func (c *fakeCluster) ClusterStatus(context.Context) (admin.Status, error) {
	var problems []admin.Problem
	if at := slices.IndexFunc(c.nodes, func(n admin.NodeStatus) bool { return n.State == perigee.NodeDead }); at >= 0 {
		region := c.nodes[at].Region
		problems = append(problems, admin.Problem{
			Kind: admin.ProblemRegionDown, Severity: admin.SeverityCritical, Subject: admin.Subject{Region: region},
			Message: fmt.Sprintf("all nodes in %s are down: start them, or remove them with `perigee node rm`", region), Command: "perigee node ls",
		})
	}
	return admin.Status{Domain: "example.com", Version: "0.2.0", Health: admin.NewHealth(problems)}, c.call()
}

func (c *fakeCluster) Function(_ context.Context, name string) (*admin.FunctionStatus, admin.Replaced, error) {
	at := slices.IndexFunc(c.functions, func(f admin.FunctionStatus) bool { return f.Name == name })
	if at < 0 {
		return nil, admin.Replaced{}, admin.ErrNotFound
	}
	f := c.functions[at]
	for age, state := range []string{admin.RevisionLive, admin.RevisionCandidate, admin.RevisionOld} {
		f.Revisions = append(f.Revisions, admin.RevisionStatus{
			ID: fakeRevision(name, age), Author: "k1", State: state, Created: f.Live.Created.AddDate(0, 0, -age), Nodes: []perigee.NodeID{f.Replicas[0].Node},
			Commit: "4f2a9c1d07be", Message: "Keep the cart after a login " + c.text,
		})
	}
	for _, n := range c.nodes {
		v := placement.Verdict{Node: n.ID, Region: n.Region, State: n.State, Reason: placement.ReasonDraining}
		if slices.ContainsFunc(f.Replicas, func(h admin.Replica) bool { return h.Node == n.ID }) {
			v.Chosen, v.Warm, v.Reason = true, true, placement.ReasonSurvives
		}
		f.Plan.Verdicts = append(f.Plan.Verdicts, v)
	}
	return &f, admin.Replaced{}, c.call()
}

func (c *fakeCluster) History(_ context.Context, q admin.HistoryQuery) (h admin.History, err error) {
	for i, f := range c.functions[:min(len(c.functions), q.Limit)] {
		if q.Function == "" || q.Function == f.Name {
			h.Changes = append(h.Changes, admin.Change{
				Time: f.Live.Created, Action: admin.ActionDeploy, Key: "k1", KeyName: []string{"ci", c.text + "-team"}[i%2], Function: f.Name, Revision: f.Live.ID,
			})
		}
	}
	return h, c.call()
}

func (c *fakeCluster) Traffic(_ context.Context, q admin.TrafficQuery) (*admin.Traffic, error) {
	t := &admin.Traffic{From: q.From.Truncate(q.Step), To: time.Now(), Step: perigee.Duration(q.Step)}
	var up []perigee.Region
	for _, n := range c.nodes {
		node := admin.TrafficNode{Node: n.ID, Region: n.Region}
		if n.State == perigee.NodeDead {
			node.Missing = "the node is down"
		} else if !slices.Contains(up, n.Region) {
			up = append(up, n.Region)
		}
		t.Nodes = append(t.Nodes, node)
	}
	for i, g := range append([]admin.Grouping{0}, q.Groups...) {
		var rows []admin.TrafficRow
		if len(c.functions) > 0 {
			rows = c.trafficRows(g, q, t, up)
		}
		if i > 0 {
			t.Tables = append(t.Tables, rows)
		} else if rows != nil {
			t.Total = rows[0].TrafficStats
		}
	}
	return t, c.call()
}

// trafficRows divides one row by each dimension of a grouping.
func (c *fakeCluster) trafficRows(g admin.Grouping, q admin.TrafficQuery, t *admin.Traffic, up []perigee.Region) []admin.TrafficRow {
	rows := []admin.TrafficRow{{TrafficStats: admin.TrafficStats{Requests: uint64(840 * t.To.Sub(t.From).Seconds()), P95: 84}}}
	divide := func(dimension admin.Grouping, parts int, set func(r *admin.TrafficRow, i int) (weight float64)) {
		if g&dimension == 0 {
			return
		}
		var out []admin.TrafficRow
		for _, row := range rows {
			for i := range parts {
				r := row
				if weight := set(&r, i); weight > 0 {
					r.Requests = uint64(float64(r.Requests) * weight)
					out = append(out, r)
				}
			}
		}
		rows = out
	}
	divide(admin.ByFunction, len(c.functions), func(r *admin.TrafficRow, i int) float64 {
		r.Function = c.functions[i].Name
		r.P95 *= 0.1 + 3*noise(r.Function)
		return 2 * noise(r.Function, "share") / float64(len(c.functions))
	})
	divide(admin.ByEntry, len(up), func(r *admin.TrafficRow, i int) float64 {
		r.Entry = up[i]
		r.P95 *= 0.3 + 2*noise(r.Entry, r.Function)
		return (0.5 + noise(r.Entry)) / float64(len(up))
	})
	divide(admin.ByRegion, len(up), func(r *admin.TrafficRow, i int) float64 {
		from, _ := perigee.BuiltinRegions().Lookup(r.Entry)
		to, _ := perigee.BuiltinRegions().Lookup(up[i])
		r.Region, r.P95 = to.Code, 8+from.Point.EstimateRTT(to.Point).Seconds()*1000
		switch {
		case from.Code == to.Code:
			return 0.8
		case noise(from.Code, to.Code) < 1.6/float64(len(up)):
			return 0.3 * noise(to.Code, from.Code)
		}
		return 0
	})
	divide(admin.ByRevision, 2, func(r *admin.TrafficRow, i int) float64 {
		r.Revision = fakeRevision(q.Function, i)
		return []float64{0.9, 0.1}[i]
	})
	divide(admin.ByTime, int(t.To.Sub(t.From)/q.Step)+1, func(r *admin.TrafficRow, i int) float64 {
		r.Time = t.From.Add(time.Duration(i) * q.Step)
		wave := 1 + 0.15*math.Sin(float64(i)/6) + 0.12*noise(i, r.Entry)
		r.P95 *= wave
		return wave * min(q.Step, t.To.Sub(r.Time)).Seconds() / t.To.Sub(t.From).Seconds()
	})
	for i := range rows {
		r := &rows[i]
		r.P50, r.P99, r.Status4xx = r.P95/4, r.P95*1.7, r.Requests/40
		if r.Status5xx = uint64(float64(r.Requests) * 0.002 * noise(i)); r.Function == "checkout" {
			r.Status5xx = r.Requests / 15
		}
	}
	return rows
}

const refusedID = "00000000000000a3"

func (c *fakeCluster) request(i int) *admin.Request {
	entry := c.nodes[i%len(c.nodes)]
	r := &admin.Request{
		ID: fmt.Sprintf("%016x", 0xa0+i), Time: time.Now().Add(time.Duration(i-60) * time.Second), Function: "checkout", Method: "GET", Host: "checkout.example.com",
		Path: fmt.Sprint("/api/", c.text, "/", i*37), Status: 200, Millis: 200 * noise(i), Bytes: 1830,
		Entry: entry.Region, EntryNode: entry.ID, Region: c.nodes[0].Region, Node: c.nodes[0].ID, Placement: "nearest",
	}
	r.Parts = []admin.RequestPart{
		{Kind: "sql", Name: "main", Calls: 12, Millis: 0.6 * r.Millis}, {Kind: "host", Name: c.text, Calls: 1, Millis: 0.3 * r.Millis}, {Kind: "compute", Millis: 0.1 * r.Millis},
	}
	if i%7 == 3 {
		r.Status, r.Refused, r.Region, r.Node = 429, true, "", ""
		r.Cause, r.Reason, r.Rule, r.Hint = "rate", "the client exceeded the rate limit", "limits.rate.requests = 100", "retry later, or raise the limit"
	}
	return r
}

func (c *fakeCluster) LookupRequest(_ context.Context, id string) (l admin.RequestLookup, err error) {
	for i := range 20 {
		if r := c.request(i); r.ID == id {
			l.Request = r
		}
	}
	return l, c.call()
}

func (c *fakeCluster) Tail(ctx context.Context, q admin.TailQuery, event func(admin.TailEvent) error) error {
	for i := range min(20, 20*len(c.functions)) {
		event(admin.TailEvent{Request: c.request(i)})
	}
	if event(admin.TailEvent{CaughtUp: true}); !q.Follow {
		return nil
	}
	return c.holdStream(ctx)
}

func (c *fakeCluster) Logs(ctx context.Context, _ string, _ admin.LogsQuery, event func(admin.LogEvent) error) error {
	for i := range 20 {
		r := c.request(i)
		event(admin.LogEvent{Line: &admin.LogLine{
			Time: r.Time, Node: r.EntryNode, Request: r.ID, Level: []string{"INFO", "INFO", "WARN", "INFO", "ERROR"}[i%5], Text: fmt.Sprint("loaded ", c.text, " number ", i),
		}})
	}
	event(admin.LogEvent{CaughtUp: true})
	return c.holdStream(ctx)
}

func (c *fakeCluster) holdStream(ctx context.Context) error {
	c.streams.Add(1)
	defer c.streams.Add(-1)
	<-ctx.Done()
	return ctx.Err()
}

func (c *fakeCluster) WhatIf(_ context.Context, ask admin.WhatIf) (placement.Outcome, error) {
	return placement.Outcome{Functions: []placement.FunctionOutcome{{
		Function: "checkout", Before: []perigee.NodeID{"fra-1", "wdc-1"}, After: []perigee.NodeID{"syd-1", "wdc-1"}, Copy: 3 << 20,
		RoutesNow: fakeRoutes(), Routes: fakeRoutes(),
		Ways: []placement.LatencyChange{
			{From: "fra", Now: 2e6, RunsNow: "fra", Then: 92e6, Runs: "wdc"},
			{From: "syd", Now: 210e6, RunsNow: "wdc", Refused: "lost " + join(ask.Lose)},
		},
	}, {Function: "search"}}}, c.call()
}

func (c *fakeCluster) Certs(context.Context) ([]admin.CertStatus, error) {
	return []admin.CertStatus{
		{Host: "internal.example.com", From: "cluster"},
		{Host: "*.example.com", From: "public", Expires: time.Now().AddDate(0, 0, 61)},
		{Host: "shop.example.org", From: "cluster", Error: "the DNS record does not point to a gateway"},
	}, c.call()
}

func (c *fakeCluster) State(_ context.Context, function string) (admin.State, error) {
	return admin.State{
		Buckets: []perigee.KeptStore{{Bucket: "carts", Node: "fra-1", Role: kv.KeptPrimary, Keys: 18204, Bytes: 41e6}, {Bucket: "carts", Node: "wdc-1", Role: kv.KeptCopy, Keys: 18204, Bytes: 41e6}},
		Objects: []perigee.KeptStore{
			{Kind: perigee.KindObjects, Bucket: "Basket", Node: "fra-1", Role: kv.KeptPrimary, Keys: 5120, Bytes: 63e6},
			{Kind: perigee.KindObjects, Bucket: "Basket", Node: "syd-1", Role: kv.KeptPrimary, Keys: 730, Bytes: 9e6, Cell: 1},
		},
		Cells: map[string]admin.StateCell{function + "@1": {Cell: 1, StatePrimary: admin.StatePrimary{
			Primary:     perigee.Primary{Node: "syd-1"},
			Replication: &perigee.Replication{Guarantee: perigee.GuaranteeMajority, Replicas: []perigee.Replica{{Node: "syd-1", Current: true}, {Node: "fra-1", Current: true}, {Node: "wdc-1"}}},
			Warnings:    []string{"the replica of the state of " + function + "@1 on wdc-1 is unreachable"},
		}}},
		Primaries: map[string]admin.StatePrimary{function: {Primary: perigee.Primary{Node: "fra-1"}, Replication: &perigee.Replication{
			Guarantee: perigee.GuaranteeMajority, WriteLatency: 91e6, Replicas: []perigee.Replica{{Node: "fra-1", Current: true}, {Node: "wdc-1", Current: true}, {Node: "syd-1"}},
		}}},
	}, c.call()
}

func (c *fakeCluster) Queues(context.Context, string) ([]admin.QueueStatus, error) {
	return []admin.QueueStatus{
		{Queue: "orders", Path: "/" + c.text, Waiting: 12, Dead: 2, Oldest: new(time.Now().Add(-3 * time.Minute))},
		{Queue: "refunds", Path: "/refund", Trouble: "the primary did not respond", Paused: &perigee.Pause{AuthorName: "on-call"}},
	}, c.call()
}

func (c *fakeCluster) Schedules(context.Context, string) ([]admin.ScheduleStatus, error) {
	now := time.Now()
	return []admin.ScheduleStatus{{
		Trigger: perigee.Trigger{Cron: "*/15 * * * *", Path: "/expire"}, Next: now.Add(9 * time.Minute),
		Runs: []schedule.Run{{Slot: now, Seen: now}, {Slot: now, Ended: now, Status: 200}, {Slot: now, Ended: now, Status: 500}},
	}}, c.call()
}

func (c *fakeCluster) Usage(context.Context, string) (u admin.Usage, err error) {
	for _, n := range c.nodes[:min(len(c.nodes), 2)] {
		row := usage.Row{Key: usage.Key{Region: n.Region}, Counts: usage.Counts{Requests: 1204000, Errors: 31, Fuel: 9e11, Guest: 7e11, PageMicros: 4e12, BytesIn: 2e8, BytesOut: 5e9}}
		u.Rows = append(u.Rows, row)
		u.Total.Plus(&row.Counts)
	}
	return u, c.call()
}

func (c *fakeCluster) Budgets(context.Context) ([]admin.BudgetState, error) {
	return []admin.BudgetState{{Budget: "function checkout", Month: "2026-12", Terms: perigee.Budget{Amount: "50"}, Spent: 18.4}}, c.call()
}
