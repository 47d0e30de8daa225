package edgeproxy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// replayingLocal asks for the replay that the header X-Ask names, unless the request was replayed. With X-Again, it always
// asks. With X-Read, it reads the body first.
type replayingLocal struct{}

func (replayingLocal) Invoke(_ context.Context, _ *perigee.Function, _ perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	from := r.Header.Get(headerReplayedFrom)
	if ask := r.Header.Get("X-Ask"); ask != "" && (from == "" || r.Header.Get("X-Again") != "") {
		if r.Header.Get("X-Read") != "" {
			io.Copy(io.Discard, r.Body)
		}
		w.Header().Set(headerReplay, ask)
		w.Header().Set("Set-Cookie", "discarded=1")
		w.WriteHeader(http.StatusConflict)
		_, err := io.WriteString(w, "discarded")
		return Result{}, err
	}
	n, err := io.Copy(io.Discard, r.Body)
	fmt.Fprintf(w, "ran in %s, from %q, %d bytes", r.Header.Get(headerRegion), from, n)
	return Result{Start: StartWarm}, err
}

func (replayingLocal) Load(perigee.RevisionID) perigee.Load { return perigee.Load{Slots: 8} }

func TestFunctionCanAskForAReplayWithinItsRules(t *testing.T) {
	w := newWorld("syd-1", "fra-1", "wdc-1", "tok-1")
	v := w.view.Load()
	fn, live := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
	live.Manifest.Placement.Forbid, live.Manifest.State = []string{"tok"}, map[string]perigee.Bucket{"carts": {}}
	fn.Live = &live
	w.set(v.Observed.Nodes, &fn)
	w.view.Load().Desired.Primaries = map[string][]*perigee.Primary{"hello": {{Node: "wdc-1"}}}
	mesh, proxies := newMesh(), map[string]*Proxy{}
	for id := range v.Observed.Nodes {
		proxies[string(id)] = newProxy(t, w, string(id), replayingLocal{}, mesh)
		mesh.add(id, proxies[string(id)])
	}
	for _, c := range []struct {
		name      string
		bodyBytes int
		header    []string
		status    int
		want      string
	}{
		{"region", 1000, []string{"X-Ask", "region=fra", "X-Read", "1"}, 200, `ran in fra, from "syd", 1000 bytes`},
		{"unread large body", 1 << 20, []string{"X-Ask", "Region=FRA"}, 200, `ran in fra, from "syd", 1048576 bytes`},
		{"primary", 0, []string{"X-Ask", "primary"}, 200, `ran in wdc, from "syd"`},
		{"from a worker back to the gateway", 1000, []string{"X-Ask", "region=syd", "X-Read", "1", headerPreferRegion, "fra"}, 200, `ran in syd, from "fra", 1000 bytes`},
		{"client", 0, []string{headerReplay, "region=fra", headerReplayedFrom, "fra", headerHopReplayedFrom, "fra"}, 200, `ran in syd, from ""`},
		{"hard rule", 0, []string{"X-Ask", "region=tok"}, 502, "a hard rule excludes"},
		{"unknown region", 0, []string{"X-Ask", "region=nowhere"}, 502, "no such location"},
		{"region without nodes", 0, []string{"X-Ask", "region=ams"}, 503, "no node there"},
		{"invalid", 0, []string{"X-Ask", "fra"}, 502, "is invalid"},
		{"loop", 0, []string{"X-Ask", "region=fra", "X-Again", "1"}, 508, "already replayed 2 times"},
		{"large body that was read", 1 << 20, []string{"X-Ask", "region=fra", "X-Read", "1"}, 413, "64 KiB"},
	} {
		r := request("POST", "/", strings.NewReader(strings.Repeat("x", c.bodyBytes)))
		for i := 0; i < len(c.header); i += 2 {
			r.Header.Set(c.header[i], c.header[i+1])
		}
		rec, _ := send(proxies["syd-1"], r)
		if h := rec.Header(); rec.Code != c.status || !strings.Contains(rec.Body.String(), c.want) || h.Get("Set-Cookie")+h.Get(headerReplay) != "" {
			t.Errorf("%s: got %d %v %s, want %d with %q", c.name, rec.Code, h, rec.Body, c.status, c.want)
		}
		if replayed := c.status == 200 && c.name != "client"; replayed != strings.Contains(rec.Header().Get(ReceiptHeader), "reason=replay") {
			t.Errorf("%s: the receipt is %s", c.name, rec.Header().Get(ReceiptHeader))
		}
	}
}

func TestReplayReachesAPrimaryThatLacksTheBundle(t *testing.T) {
	for name, c := range map[string]struct {
		forbid    []string
		reachable bool
		want      string
	}{
		"available":   {nil, true, "ran in wdc"},
		"unreachable": {nil, false, "ran in syd"},
		"excluded":    {[]string{"wdc"}, true, "ran in syd"},
	} {
		w := newWorld("syd-1", "wdc-1")
		v := w.view.Load()
		fn, live := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
		live.Manifest.Placement.Forbid, live.Manifest.State = c.forbid, map[string]perigee.Bucket{"carts": {}}
		fn.Live, v.Observed.Nodes["wdc-1"].Revisions = &live, nil
		w.set(v.Observed.Nodes, &fn)
		w.view.Load().Desired.Primaries = map[string][]*perigee.Primary{"hello": {{Node: "wdc-1"}}}
		mesh := newMesh()
		if c.reachable {
			mesh.add("wdc-1", newProxy(t, w, "wdc-1", replayingLocal{}, mesh))
		}
		r := request("PUT", "/", strings.NewReader("x"))
		r.Header.Set("X-Ask", "primary")
		if rec, _ := send(newProxy(t, w, "syd-1", replayingLocal{}, mesh), r); !strings.HasPrefix(rec.Body.String(), c.want) {
			t.Errorf("%s: got %d %s, want %q", name, rec.Code, rec.Body, c.want)
		}
	}
}
