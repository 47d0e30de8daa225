package dev

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// Info holds the addresses of a session.
type Info struct {
	Nodes       []NodeInfo `json:"nodes"`
	Context     string     `json:"context"`
	CA          string     `json:"ca"`             // certificate that clients must trust
	CurlCommand string     `json:"try,omitempty"`  // example curl command
	FunctionURL string     `json:"page,omitempty"` // plain HTTP URL of the first function
	Dashboard   string     `json:"dashboard"`      // link that signs in one browser

	Functions []FunctionInfo `json:"functions,omitempty"`
}

// FunctionInfo describes one function of a session.
type FunctionInfo struct {
	Name string `json:"name"`
	URL  string `json:"url"` // for plain HTTP

	Inspector string `json:"inspector,omitempty"` // the WebSocket for a debugger
}

func (f *function) info() FunctionInfo {
	info := FunctionInfo{Name: f.name, URL: f.localURL()}
	if f.isInspected {
		info.Inspector = "ws://" + f.session.inspector.address(f.name)
	}
	return info
}

// NodeInfo describes one node of a session.
type NodeInfo struct {
	ID     perigee.NodeID `json:"id"`
	Region perigee.Region `json:"region"`
	HTTPS  string         `json:"https"`
}

// printAddresses prints the addresses and, once a function is live, an example request.
func (d *session) printAddresses() error {
	a := Info{Context: d.Context, CA: d.caFile, CurlCommand: d.exampleCurlCommand(), Dashboard: d.dashboardURL}
	d.addressesPrinted, d.examplePrinted = true, a.CurlCommand != ""
	for _, f := range d.functions {
		if f.proxy != nil {
			a.FunctionURL = cmp.Or(a.FunctionURL, f.proxy.address)
			a.Functions = append(a.Functions, f.info())
		}
	}

	out := display.NewTable("NODE", "REGION", "HTTPS")
	for _, m := range d.cluster.Members() {
		a.Nodes = append(a.Nodes, NodeInfo{m.ID(), m.Region(), m.HTTPS()})
		out.AddRow(string(m.ID()), string(m.Region()), m.HTTPS())
	}
	if d.PrintJSON != nil {
		return d.PrintJSON(a)
	}
	fmt.Fprintln(d.Stdout)
	if err := out.Write(d.Stdout); err != nil {
		return err
	}
	fmt.Fprintln(d.Stdout)
	for _, f := range a.Functions {
		fmt.Fprintf(d.Stdout, "open:    %s\n", strings.TrimSpace(f.URL+" "+d.label(f.Name)))
		if f.Inspector != "" {
			fmt.Fprintf(d.Stdout, "debug:   %s (open chrome://inspect, or attach VS Code)\n", f.Inspector)
		}
	}
	if a.CurlCommand != "" {
		fmt.Fprintf(d.Stdout, "try it:  %s\n", a.CurlCommand)
	}
	_, err := fmt.Fprintf(d.Stdout, "inspect: perigee --context %s node ls\nstop:    Ctrl-C\n\ndashboard: %s\n", d.Context, a.Dashboard)
	return err
}

// exampleCurlCommand returns an example command that calls a function through the first node, or "" if none is deployed.
func (d *session) exampleCurlCommand() string {
	m := d.cluster.Members()[0]
	_, port, err := net.SplitHostPort(m.HTTPS())
	if err != nil {
		return ""
	}
	for _, f := range d.functions {
		fn := m.View().Desired.Functions[f.name]
		if fn == nil {
			continue
		}
		for _, r := range fn.Routes(m.View().Desired.Domain) {
			host := manifest.RoutedSampleHost(m.View().Desired, r.Host)
			return fmt.Sprintf("curl -i --cacert %s --resolve %s:%s:%s https://%s:%s%s", d.caFile, host, port, d.Address.localIP(), host, port, r.Path)
		}
	}
	return ""
}
