package main

import (
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// hintReader follows the hints on a cluster in Frankfurt and Sydney, with their real latency. That latency is a lower bound
// for a request that crosses the ocean, so a single faster request proves a gain, whatever the machine's speed.
type hintReader struct {
	*commandCluster
	fra, syd *devcluster.Member
}

func TestFollowingEachHintSavesACrossing(t *testing.T) {
	need.VeryLong(t)
	t.Setenv(homeEnvVar, t.TempDir())
	c := startCommandCluster(t, devcluster.Config{
		Regions: []perigee.Region{"fra", "syd"}, CanaryDuration: 50 * time.Millisecond, TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
	})
	r := hintReader{c, c.Members()[0], c.Members()[1]}
	const put, list = "PUT http://carts.state.internal/anna", "GET http://carts.state.internal/"
	for _, remedy := range []struct {
		function, call, price string
		client                *devcluster.Member
	}{
		{"async", put, "failover becomes manual", r.fra},
		{"local", list, "a logout can take effect late", r.syd},
		{"nearby", put, "one more machine", r.fra},
	} {
		deploy := func(keys ...string) string {
			dir := filepath.Join(c.dir, remedy.function)
			write(t, dir+"/perigee.toml", fmt.Sprintf("name = %q\nwasm = 'f.wasm'\n%s\n[state.carts]\n", remedy.function, strings.Join(keys, "\n")))
			write(t, dir+"/f.wasm", string(wasmtest.CallingHandler(remedy.call, 1)))
			return r.command("deploy", dir, "--rollout", "all")
		}
		deploys := deploy()
		r.command("state", "move", remedy.function, string(r.fra.ID()))
		r.awaitLine("no replica is near the primary fra-1: see", func() string {
			deploys += deploy()
			return deploys
		})
		hint := r.awaitLine(remedy.price, func() string { return r.command("explain", "placement", remedy.function) })
		if brief := deploys + r.command("status"); strings.Contains(brief, remedy.price) {
			t.Errorf("the remedies are not folded:\n%s", brief)
		}
		r.awaitLine(remedy.price, func() string { return r.command("status", "--json") })
		r.awaitEverywhere(remedy.price, remedy.function)
		before := r.awaitRequest(remedy.client, remedy.function, true)

		var steps []string
		for _, quoted := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(hint, -1) {
			steps = append(steps, quoted[1])
		}
		if _, region, ok := strings.Cut(steps[0], " token create --region "); !ok {
			deploy(steps...)
		} else if _, err := c.Join(t.Context(), perigee.Region(region)); err != nil {
			t.Fatal(err)
		}
		after := r.awaitRequest(remedy.client, remedy.function, false)
		t.Logf("%v before and %v after %s", before, after, hint)
		if err := c.eventually(func() error {
			if out := r.command("explain", "placement", remedy.function); strings.Contains(out, remedy.price) {
				return fmt.Errorf("the hint remains:\n%s", out)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
	r.followGatewayHint("nearby")
}

// followGatewayHint sends German clients to Sydney, and then to where the DNS server would send them.
func (r hintReader) followGatewayHint(function string) {
	var client netip.Addr
	for i := range byte(20) {
		client = netip.AddrFrom4([4]byte{217, 80, i, 1})                                                       // only named in a header
		req, _ := http.NewRequestWithContext(r.t.Context(), "GET", "http://"+r.syd.Node().HTTPAddr()+"/", nil) // the URL is valid
		req.Host = function + ".localhost"
		req.Header.Set("X-Forwarded-For", client.String())
		resp, err := r.http.RoundTrip(req)
		if err != nil {
			r.t.Fatal(err)
		}
		resp.Body.Close()
	}
	r.awaitEverywhere("20 of 20 client networks that syd-1", function)

	// The gateways share one address, which the answer must tell apart.
	members := r.Members()
	v := &perigee.View{Desired: r.syd.View().Desired, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	var addrs []netip.Addr
	for i, m := range members {
		p := *m.View().Observed.Nodes[m.ID()]
		addrs = append(addrs, netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}))
		p.Public, v.Observed.Nodes[p.ID] = []netip.AddrPort{netip.AddrPortFrom(addrs[i], 443)}, &p
	}
	answer := gateways.New(gateways.Config{Self: r.syd.ID(), Locate: geo.New(geo.Config{}).Locate}).Addrs(v, function+".localhost", client)
	before, after := r.awaitRequest(r.syd, function, true), r.awaitRequest(members[slices.Index(addrs, answer[0])], function, false)
	r.t.Logf("%v before and %v with GeoDNS, without the client's own crossing", before, after)
}

func (r hintReader) command(args ...string) string {
	r.t.Helper()
	var out log
	if code := run(r.t.Context(), append(args, "--config", r.configs[0]), nil, &out, &out); code != 0 {
		r.t.Fatalf("%q: exit %d\n%s", args, code, out.String())
	}
	return out.String()
}

// awaitLine returns the first line of the output that contains a text.
func (r hintReader) awaitLine(text string, output func() string) (line string) {
	r.t.Helper()
	if err := r.eventually(func() error {
		out := output()
		if line = regexp.MustCompile(".*" + regexp.QuoteMeta(text) + ".*").FindString(out); line == "" {
			return fmt.Errorf("no line has %q:\n%s", text, out)
		}
		return nil
	}); err != nil {
		r.t.Fatal(err)
	}
	return line
}

// awaitEverywhere waits until explain has a hint, and status has it as information, which leaves the cluster healthy.
func (r hintReader) awaitEverywhere(text, function string) {
	r.t.Helper()
	r.awaitLine(text, func() string { return r.command("explain", "placement", function) })
	r.awaitLine(text, func() string {
		entries := strings.Split(r.command("status", "--verbose"), "\n\n")
		return strings.Join(slices.DeleteFunc(entries, func(entry string) bool { return !strings.HasPrefix(entry, "info ") }), "\n")
	})
}

// awaitRequest returns the duration of the first successful request that takes as long as a crossing, or does not.
func (r hintReader) awaitRequest(gateway *devcluster.Member, function string, crosses bool) (took time.Duration) {
	r.t.Helper()
	if err := r.eventually(func() error {
		start := time.Now()
		status, body := r.get(gateway, function, "/checkout", "")
		took = time.Since(start)
		if status != http.StatusOK || (took >= r.RoundTripTime("fra", "syd")*9/10) != crosses {
			return fmt.Errorf("%s through %s: %d %q after %v, want a crossing: %t", function, gateway.ID(), status, body, took, crosses)
		}
		return nil
	}); err != nil {
		r.t.Fatal(err)
	}
	return took
}
