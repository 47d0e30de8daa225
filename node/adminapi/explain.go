package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/placement"
)

// Routing explains and simulates where requests run.
type Routing struct {
	*Member

	RTT      func(perigee.NodeID) (time.Duration, bool)
	Gateway  *edgeproxy.Proxy
	Profiles *routeprofile.Service
	Locator  *geo.Locator
}

// serveExplain handles GET /v1/explain/route, which explains how a request from a given location would be routed. It
// queries the client's entry node, because only that node has the relevant latency and load measurements.
func (api *Routing) serveExplain(r *http.Request) (any, error) {
	q := r.URL.Query()
	v := api.View()
	from, err := api.parseClientLocation(v, q.Get("from"))
	if err != nil {
		return nil, err
	}
	entry, away := from.entryNode, perigee.Duration(0)
	switch id := perigee.NodeID(q.Get("at")); {
	case id != "":
		at, err := api.lookupPeer(v, id)
		if err != nil {
			return nil, fmt.Errorf("invalid entry node (--at): %w", err)
		}
		entry, away = at.ID, perigee.Duration(placement.Away(v, from.region, at))
	case entry == "":
		id, d := respondingGateway(v, from.region)
		if id == "" {
			return nil, fmt.Errorf("no node is in service")
		}
		if self := v.Observed.Nodes[api.ID()]; self.Region == v.Observed.Nodes[id].Region && self.Routable() {
			id = api.ID() // this node is equally near, and using it saves a request
		}
		entry, away = id, perigee.Duration(d)
	}
	q.Set("caller", string(from.region))
	q.Set("client", from.clientIP)
	out := admin.RouteExplanation{From: q.Get("from"), Client: from.region, Away: away}
	var at admin.RouteExplanation
	if entry == api.ID() {
		at, err = api.explainLocalRoute(r.Context(), api.Claims(), q)
	} else {
		at, err = api.explainRemoteRoute(r.Context(), entry, q)
	}
	out.Passed, out.Nearer, out.RouteReport = at.Passed, at.Nearer, at.RouteReport
	return out, err
}

// respondingGateway is like placement.Gateway, but avoids suspect nodes, because asking one would only time out.
func respondingGateway(v *perigee.View, region perigee.Region) (id perigee.NodeID, away time.Duration) {
	for _, p := range v.Observed.ByID() {
		if !p.Routable() || p.State == perigee.NodeSuspect || v.Desired.Revoked[p.ID] {
			continue
		}
		if d := placement.Away(v, region, p); id == "" || d < away {
			id, away = p.ID, d
		}
	}
	if id == "" {
		return placement.Gateway(v, region)
	}
	return id, away
}

// explainMethod's reply covers only the called node's routing decision and any TLS passthrough.
var explainMethod = peercall.Method[url.Values, admin.RouteExplanation]{Route: "GET /explain"}

// explainRemoteRoute requests a route explanation from the entry node.
func (api *Routing) explainRemoteRoute(ctx context.Context, id perigee.NodeID, q url.Values) (admin.RouteExplanation, error) {
	out, err := explainMethod.Send(ctx, api.Control(id), q)
	if err != nil {
		return out, fmt.Errorf("query entry node %s: %w", id, err)
	}
	return out, nil
}

// alreadyForwardedQueryParam is the query parameter that marks an already forwarded request, which must not be
// forwarded again.
const alreadyForwardedQueryParam = "passed"

// explainLocalRoute explains how this node would route a URL. If this node may not terminate TLS for the host, it queries
// the gateway that it would pass the connection to.
func (api *Routing) explainLocalRoute(ctx context.Context, _ perigee.NodeClaims, q url.Values) (out admin.RouteExplanation, err error) {
	method, text := http.MethodGet, q.Get("url")
	if first, rest, ok := strings.Cut(text, " "); ok && !strings.ContainsAny(first, "./:") {
		method, text = first, rest
	}
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" {
		return out, fmt.Errorf("invalid URL %q: use one like https://hello.example.com/path", q.Get("url"))
	}
	path := cmp.Or(u.Path, "/")
	fn := api.View().Desired.Lookup(strings.ToLower(u.Hostname()), path)
	if fn == nil {
		return out, fmt.Errorf("no function serves %s%s: `perigee ls` shows the routes", u.Hostname(), path)
	}
	v, host := api.View(), strings.ToLower(u.Hostname())
	if rule, ok := placement.Terminates(v.Desired, host, api.Claims()); !ok {
		to := placement.Terminators(v, api.Claims(), host, api.RTT)
		if len(to) == 0 || q.Has(alreadyForwardedQueryParam) {
			return out, fmt.Errorf("%s may not terminate TLS for %s (%s), and no permitted gateway is in service: "+
				"start one in a permitted region", api.ID(), host, rule)
		}
		q.Set(alreadyForwardedQueryParam, "")
		out, err = api.explainRemoteRoute(ctx, to[0], q)
		out.Passed = &admin.Passthrough{Node: api.ID(), Region: api.Claims().Region, Rule: rule}
		return out, err
	}
	if client, err := netip.ParseAddr(q.Get("client")); err == nil && !q.Has(alreadyForwardedQueryParam) {
		nearer := api.Gateway.ExplainNearer(fn, u, client)
		out.Nearer = &nearer
	}
	if api.Profiles.Profile(fn.Name) == nil { // this gateway has had no recent request
		_, _ = api.Profiles.Fetch(ctx, fn.Name) // after a failure, a real request would be routed without it too
	}
	request := &http.Request{Method: method, Host: u.Host, URL: u}
	u.Path = path
	if client, err := netip.ParseAddr(q.Get("client")); err == nil {
		request.RemoteAddr = netip.AddrPortFrom(client, 0).String()
	}
	out.RouteReport, err = api.Gateway.ExplainHTTP(fn, perigee.Region(q.Get("caller")), edgeproxy.SteeringOptions{Prefer: q.Get("prefer"), Force: q.Get("force")}, request)
	return out, err
}

// clientLocation is the location of a client.
type clientLocation struct {
	region    perigee.Region
	entryNode perigee.NodeID // "" = the nearest gateway
	clientIP  string         // IP address; "" = unknown
}

// parseClientLocation parses a client location: a region, an IP address, or node:<id> for a client connected to that
// node.
func (api *Routing) parseClientLocation(v *perigee.View, text string) (clientLocation, error) {
	if id, ok := strings.CutPrefix(text, "node:"); ok {
		p, err := api.lookupPeer(v, perigee.NodeID(id))
		if err != nil {
			return clientLocation{}, fmt.Errorf("invalid client location (--from): %w", err)
		}
		return clientLocation{region: p.Region, entryNode: p.ID}, nil
	}
	if addr, err := netip.ParseAddr(text); err == nil {
		region, ok := api.Locator.Locate(addr).Region(v.Desired.Regions)
		if !ok {
			return clientLocation{}, fmt.Errorf("--from: the location of %s is unknown: specify a region", text)
		}
		return clientLocation{region: region, clientIP: addr.String()}, nil
	}
	if text == "" {
		return clientLocation{region: api.Claims().Region}, nil
	}
	if _, ok := v.Desired.Regions.Lookup(perigee.Region(text)); ok {
		return clientLocation{region: perigee.Region(text)}, nil
	}
	for _, info := range v.Desired.Regions.All() {
		if strings.EqualFold(info.City, text) {
			return clientLocation{region: info.Code}, nil
		}
		if slices.Contains(info.Groups, text) {
			return clientLocation{}, fmt.Errorf("--from: %s is a group of regions: name one of them, %s for example", text, info.Code)
		}
	}
	return clientLocation{}, fmt.Errorf("--from: %q is not a region, a region's city, an IP address or node:<id>: `perigee "+
		"region ls` lists the regions", text)
}

// serveWhatIf handles POST /v1/what-if.
func (api *Routing) serveWhatIf(r *http.Request) (any, error) {
	var ask admin.WhatIf
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, MaxManifestBytes)).Decode(&ask); err != nil {
		return nil, fmt.Errorf("read request: %w", err)
	}
	v := api.View()
	c := placement.Change{Lose: ask.Lose, Add: ask.Add, Rate: ask.Rate}
	if ask.Rate < 0 {
		return nil, fmt.Errorf("invalid rate %v: use a factor above 0, like 2", ask.Rate)
	}
	for _, a := range ask.Add {
		if a.Nodes < 1 || a.Nodes > 1000 {
			return nil, fmt.Errorf("cannot simulate adding %d nodes in %s: the number must be between 1 and 1000", a.Nodes, a.Region)
		}
	}
	if m := ask.Manifest; m != nil {
		if err := deploy.CheckManifest(m, v.Desired.Regions); err != nil {
			return nil, err
		}
		c.Spec = &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: *m}}
		if live := v.Desired.Functions[m.Name]; live != nil { // assume that the bundle is unchanged
			rev := *live.Live
			rev.Manifest = *m
			c.Spec = &perigee.Function{Name: m.Name, Live: &rev}
		}
	}
	c.Profiles = api.visibleProfiles(r, v)
	return placement.WhatIf(v, c)
}

// lookupPeer looks up a node in the View. The error distinguishes a member that is down from an unknown ID.
func (api *Routing) lookupPeer(v *perigee.View, id perigee.NodeID) (*perigee.Peer, error) {
	if p := v.Observed.Nodes[id]; p != nil {
		return p, nil
	}
	for _, m := range api.Gossip.Members() {
		if m.ID == id {
			return nil, fmt.Errorf("%s is %s", id, m.State)
		}
	}
	return nil, fmt.Errorf("there is no node %q: `perigee node ls` lists them", id)
}
