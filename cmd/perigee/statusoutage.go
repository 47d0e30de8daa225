package main

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
)

const (
	outageCheckTimeout = 7 * time.Second // enough for three silent name servers
	maxOutageChecks    = 32              // name servers limit the rate of a client
)

// outageResolver is implemented by freshdns.Resolver.
type outageResolver interface {
	Outage(ctx context.Context, host string) freshdns.Outage
}

// launchedHosts returns the hosts that can be expected to have visitors, with their functions. A host without a public
// certificate may still be waiting for its first DNS record, and previews never affect the verdict.
func launchedHosts(functions []admin.FunctionStatus, certificates []admin.CertStatus) map[string][]string {
	certified := map[string]bool{}
	for _, c := range certificates {
		certified[c.Host] = c.From == "public"
	}

	hosts := map[string][]string{}
	for _, f := range functions {
		if f.Live != nil && f.Live.Manifest.Environment.Name == perigee.PreviewEnvironment {
			continue
		}
		for _, host := range functionHosts(&f) {
			if certs.IsPublicHost(host) && (certified[host] || certified[manifest.WildcardOf(host)]) {
				hosts[host] = append(hosts[host], f.Name)
			}
		}
	}
	return hosts
}

// confirmOutages puts a warning into problems for each of the hosts that no visitor can resolve. It asks their name
// servers, because this machine's resolver may be broken or out of date.
func confirmOutages(ctx context.Context, resolver outageResolver, nodes []admin.NodeStatus, domain string, hosts map[string][]string, problems map[string]admin.Problem) {
	names := slices.Sorted(maps.Keys(hosts))
	names = names[:min(len(names), maxOutageChecks)]
	outages := make([]freshdns.Outage, len(names))
	var lookups errgroup.Group
	lookups.SetLimit(concurrentLookups)
	for i, host := range names {
		lookups.Go(func() error {
			outages[i] = resolver.Outage(ctx, manifest.SampleHost(host))
			return nil
		})
	}
	_ = lookups.Wait() // none fails

	// Without GeoDNS, the records may exist only in the DNS of a private network.
	hasGeoDNS := len(nameServersOf(domain, nodes)) > 0
	for i, host := range names {
		var advice string
		switch {
		case outages[i] == freshdns.SilentServers:
			advice = "no name server answers for " + host + ": check the NS records at your DNS provider, and that those servers are running with port 53 open"
		case outages[i] == freshdns.NoRecord && hasGeoDNS:
			advice = adviseOnRecords(host, manifest.CNAMETarget(hosts[host][0], domain), nil, nodes)
		default:
			continue
		}
		problems[host] = admin.Problem{
			Kind:      admin.ProblemDNS,
			Severity:  admin.SeverityWarning,
			Message:   "visitors cannot connect, because " + strings.TrimSpace(advice),
			Functions: hosts[host],
		}
	}
}

// withProblems adds the problems that this machine has found. Hints leave the node's own verdict and summary alone.
func withProblems(h admin.Health, found []admin.Problem) admin.Health {
	h.Problems = append(h.Problems, found...)
	if slices.ContainsFunc(found, func(p admin.Problem) bool { return p.Severity != admin.SeverityInfo }) {
		return admin.NewHealth(h.Problems)
	}
	return h
}
