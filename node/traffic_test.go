package node_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// trafficFixture is a cluster of fra-1 and wdc-1 with the functions shop (pinned to wdc, throws at /), crash (pinned to
// wdc), limited (one request per hour) and clinic (resident in the EU).
type trafficFixture struct {
	*devcluster.Cluster
	t        *testing.T
	fra, wdc *devcluster.Member
}

func newTrafficFixture(t *testing.T) trafficFixture {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := cluster(t, "fra", "wdc")
	for manifest, wasm := range map[string][]byte{
		"name = 'shop'\nhealth = '/ok'\nplacement.pin = ['wdc']":       throwAtRoot("TypeError: no cart"),
		"name = 'crash'\nhealth = '/ok'\nplacement.pin = ['wdc']":      trapAtRoot(),
		"name = 'limited'\nlimits.rate = { requests = 1, per = '1h' }": wasmtest.Answer("limited"),
		"name = 'clinic'\nplacement.residency = ['eu']":                wasmtest.Answer("clinic"),
	} {
		noError(t, f.Deploy(t.Context(), "wasm = 'f.wasm'\n"+manifest, string(wasm)))
	}
	for name, fn := range f.Members()[0].View().Desired.Functions {
		warm(t, f, name, fn.Live.ID)
	}
	return trafficFixture{f, t, f.Members()[0], f.Members()[1]}
}

// send sends a request to a gateway and returns its ID once the gateway has recorded it.
func (f trafficFixture) send(m *devcluster.Member, method, url string, status int) (id string) {
	f.t.Helper()
	client := f.Client(m)
	defer client.CloseIdleConnections()
	r, err := http.NewRequestWithContext(f.t.Context(), method, url, nil)
	noError(f.t, err)
	resp, err := client.Do(r)
	noError(f.t, err)
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != status {
		f.t.Fatalf("%s: got %d %s, want %d", url, resp.StatusCode, body, status)
	}
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	eventually(f.t, time.Minute, "the request is recorded", func() error {
		l, err := f.fra.Client().LookupRequest(f.t.Context(), receipt.ID)
		if err == nil && l.Request == nil {
			err = fmt.Errorf("lookup returned %+v", l)
		}
		return err
	})
	return receipt.ID
}

// recent returns the IDs of the buffered requests that match, and the functions that were withheld.
func (f trafficFixture) recent(c *admin.Client, q admin.TailQuery) (ids, withheld []string) {
	f.t.Helper()
	if q.Last == 0 {
		q.Last = 100
	}
	noError(f.t, c.Tail(f.t.Context(), q, func(e admin.TailEvent) error {
		if e.Request != nil {
			ids = append(ids, e.Request.ID)
		} else if e.Error != "" {
			f.t.Errorf("%s: %s", e.Node, e.Error)
		}
		withheld = append(withheld, e.Withheld...)
		return nil
	}))
	return ids, withheld
}

func (f trafficFixture) lookUp(c *admin.Client, id string) admin.RequestLookup {
	f.t.Helper()
	l, err := c.LookupRequest(f.t.Context(), id)
	noError(f.t, err)
	return l
}

// follow streams events, and returns a function that waits for the next one that matches.
func (f trafficFixture) follow(c *admin.Client, q admin.TailQuery) (await func(what string, match func(admin.TailEvent) bool)) {
	ctx, cancel := context.WithCancel(f.t.Context())
	events := make(chan admin.TailEvent, 1000)
	q.Follow = true
	go func() {
		defer close(events)
		_ = c.Tail(ctx, q, func(e admin.TailEvent) error { events <- e; return nil })
	}()
	f.t.Cleanup(func() {
		cancel()
		for range events {
		}
	})
	await = func(what string, match func(admin.TailEvent) bool) {
		f.t.Helper()
		defer time.AfterFunc(time.Minute, cancel).Stop()
		for e := range events {
			if match(e) {
				return
			}
		}
		f.t.Fatalf("the stream ended before %s", what)
	}
	await("the buffered requests", func(e admin.TailEvent) bool { return e.CaughtUp })
	return await
}

func TestRequestTailAndStatsRespectResidencyAndKeyScope(t *testing.T) {
	t.Parallel()
	f := newTrafficFixture(t)
	fra, wdc := f.fra.Client(), f.wdc.Client()
	live := f.follow(wdc, admin.TailQuery{})

	resident := f.send(f.fra, "GET", "https://clinic.localhost/patients/anna", 200)
	ok := f.send(f.fra, "POST", "https://shop.localhost/api/7/orders?token=secret", 200)
	thrownAfterHop := f.send(f.fra, "GET", "https://shop.localhost/", 500)
	thrown := f.send(f.wdc, "GET", "https://shop.localhost/", 500)
	crashed := f.send(f.fra, "GET", "https://crash.localhost/", 502)
	allowed := f.send(f.wdc, "GET", "https://limited.localhost/", 200)
	limited := f.send(f.wdc, "GET", "https://limited.localhost/", 429)

	live("a request at another node", func(e admin.TailEvent) bool {
		if e.Request != nil && e.Request.ID == resident {
			t.Error("a resident request was relayed through wdc-1")
		}
		return e.Request != nil && e.Request.ID == crashed
	})

	t.Log("lookup by ID")
	r := f.lookUp(wdc, ok).Request
	if r.Function != "shop" || r.Method != "POST" || r.Path != "/api/7/orders" || r.Entry != "fra" || r.Region != "wdc" || r.Node != "wdc-1" ||
		r.Revision != f.fra.View().Desired.Functions["shop"].Live.ID || r.Millis <= 0 || r.Reason != "" {
		t.Errorf("successful request: %+v", r)
	}
	for id, reason := range map[string]string{thrown: "TypeError: no cart", thrownAfterHop: "TypeError: no cart", crashed: "crashed"} {
		if r := f.lookUp(wdc, id).Request; !r.Exception || r.Refused || !strings.Contains(r.Reason, reason) {
			t.Errorf("want an exception with %q: %+v", reason, r)
		}
	}
	if r := f.lookUp(fra, limited).Request; !r.Refused || r.Cause != "rate" || !strings.Contains(r.Rule, "limits.rate") || r.Reason == "" || r.Region != "" {
		t.Errorf("refused request: %+v", r)
	}

	t.Log("filters")
	for _, c := range []struct {
		query admin.TailQuery
		want  []string
	}{
		{admin.TailQuery{}, []string{resident, ok, thrownAfterHop, thrown, crashed, allowed, limited}},
		{admin.TailQuery{Last: 3}, []string{crashed, allowed, limited}},
		{admin.TailQuery{Function: "shop", Status: []string{"5xx"}}, []string{thrownAfterHop, thrown}},
		{admin.TailQuery{Status: []string{"502", "refused"}}, []string{crashed, limited}},
		{admin.TailQuery{Method: []string{"post"}, Path: "/api/*/orders"}, []string{ok}},
		{admin.TailQuery{Function: "shop", Region: "fra"}, []string{ok, thrownAfterHop}},
		{admin.TailQuery{Function: "shop", Node: "wdc-1"}, []string{thrown}},
		{admin.TailQuery{MinDuration: time.Hour}, nil},
	} {
		if got, _ := f.recent(fra, c.query); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %v, want %v", c.query, got, c.want)
		}
	}

	t.Log("residency")
	if ids, withheld := f.recent(wdc, admin.TailQuery{}); slices.Contains(ids, resident) || !slices.Equal(withheld, []string{"clinic"}) {
		t.Errorf("through wdc-1: got %v, withheld %v", ids, withheld)
	}
	if l := f.lookUp(wdc, resident); l.Request != nil || l.Node != "fra-1" || l.Withheld == "" {
		t.Errorf("lookup through wdc-1: %+v", l)
	}
	wantError(t, "tail through wdc-1", wdc.Tail(t.Context(), admin.TailQuery{Function: "clinic"}, nil), "outside the residency")

	t.Log("key scopes")
	scoped := loginWith(t, f.Cluster, record.Scope{Functions: []string{"lim*"}}).Client
	if ids, withheld := f.recent(scoped, admin.TailQuery{}); !slices.Equal(ids, []string{allowed, limited}) || withheld != nil {
		t.Errorf("scoped key: got %v, withheld %v", ids, withheld)
	}
	if l := f.lookUp(scoped, thrown); l.Request != nil || l.Withheld != "" {
		t.Errorf("scoped lookup: %+v", l)
	}
	query := admin.TrafficQuery{Groups: []admin.Grouping{admin.ByFunction, admin.ByEntry | admin.ByRegion, admin.ByTime}}
	if report, err := scoped.Traffic(t.Context(), query); err != nil || report.Total.Requests != 2 || len(report.Tables[0]) != 1 {
		t.Errorf("scoped traffic: %+v, %v", report, err)
	}

	t.Log("statistics")
	check := func(when string) {
		t.Helper()
		eventually(t, time.Minute, "complete statistics "+when, func() error {
			report, err := fra.Traffic(t.Context(), query)
			if err != nil || len(report.Missing()) > 0 {
				return fmt.Errorf("%+v, %v", report, err)
			}
			var rows []string
			for _, r := range slices.Concat(report.Tables[0], report.Tables[1]) {
				rows = append(rows, fmt.Sprintf("%s%s>%s %d/%d/%d/%d", r.Function, r.Entry, r.Region, r.Requests, r.Status5xx, r.Exceptions, r.Refused))
			}
			want := "clinic> 1/0/0/0, crash> 1/1/1/0, limited> 2/0/0/1, shop> 3/2/2/0, fra>fra 1/0/0/0, fra>wdc 3/2/2/0, wdc> 1/0/0/1, wdc>wdc 2/1/1/0"
			if got := strings.Join(rows, ", "); got != want || report.Total.Requests != 7 || report.Total.P50 <= 0 || report.Total.P99 < report.Total.P50 {
				t.Errorf("%s: got %s with total %+v, want %s", when, got, report.Total, want)
			}
			return nil
		})
	}
	check("at first")

	t.Log("a node that stops and returns")
	live = f.follow(fra, admin.TailQuery{})
	noError(t, f.wdc.Stop())
	live("the outage", func(e admin.TailEvent) bool { return e.Node == "wdc-1" && e.Error != "" })
	if report, err := fra.Traffic(t.Context(), query); err != nil || len(report.Missing()) != 1 || report.Missing()[0].Node != "wdc-1" || report.Total.Requests != 4 {
		t.Errorf("without wdc-1: %+v, %v", report, err)
	}
	noError(t, f.Restart(t.Context(), f.wdc))
	live("the recovery", func(e admin.TailEvent) bool { return e.Node == "wdc-1" && e.Resumed })
	check("after a restart")

	t.Log("a new residency removes buffered requests")
	noError(t, f.Deploy(t.Context(), "name = 'shop'\nwasm = 'f.wasm'\nplacement.residency = ['wdc']", string(wasmtest.Answer("moved"))))
	if l := f.lookUp(f.wdc.Client(), ok); l.Request != nil {
		t.Errorf("fra-1 still returns %+v", l.Request)
	}
}
