//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

const localReads = "reads = \"local\"\nreads_cookie = true\n"

// scenario describes a site, its cluster and its users.
type scenario struct {
	site       *site
	manifest   string           // further keys of the Worker's perigee.toml
	joining    []perigee.Region // the nodes that join the first, which is in Frankfurt
	users      []perigee.Region
	anyGateway bool // users enter at each node in turn, as with an A record for each; otherwise at the one in their region
	busy       bool // long links lose packets, and a crowd reads large pages

	// firstVisits is how many visits to a new site are reported one by one. If it is not zero, the site is deployed on the
	// complete cluster, nobody has visited it, and its schedule never runs.
	firstVisits int
	quiet       bool // those visits are minutes apart

	compilesAlone bool // the nodes share no compiled code
	released      bool // the nodes run an earlier release
}

// comparison pairs a cluster with the single node that it should beat, or with the same cluster on an earlier release.
type comparison struct {
	part              string
	cluster, baseline *scenario
}

func allComparisons() []comparison {
	users := []perigee.Region{"fra", "wdc", "syd"}
	distant := []perigee.Region{"wdc", "syd"}
	recommended := []perigee.Region{"ams", "wdc", "syd"}
	one := &scenario{site: worker, users: users}
	all := []comparison{
		{"defaults", &scenario{site: worker, users: users, joining: distant}, one},
		{"local", &scenario{site: worker, users: users, joining: distant, manifest: localReads}, one},
		{"recommended", &scenario{site: worker, users: users, joining: recommended, manifest: localReads}, one},
		{"five", &scenario{site: worker, users: users, joining: []perigee.Region{"wdc", "syd", "lon", "tok"}}, one},
		{"django", &scenario{site: django, users: users, joining: distant}, &scenario{site: django, users: users}},
		{"gateways", &scenario{site: worker, users: users, joining: distant, anyGateway: true}, one},
	}

	// Each region gets its own new site, because the visits of another would teach its routes.
	newSite := func(part string, user perigee.Region, visits int, quiet bool) comparison {
		oneNode := scenario{site: worker, users: []perigee.Region{user}, firstVisits: visits, quiet: quiet}
		cluster := oneNode
		cluster.joining, cluster.manifest = recommended, localReads
		cluster.compilesAlone = true // a single node compiles before its deploy ends
		return comparison{part, &cluster, &oneNode}
	}
	all = append(all, newSite("first", "wdc", 2, false), newSite("first", "syd", 2, false), newSite("quiet", "syd", 5, true))

	besideRelease := func(part string, current scenario) comparison {
		current.joining = recommended
		earlier := current
		earlier.released = true
		return comparison{part, &current, &earlier}
	}
	sydney := []perigee.Region{"syd"}
	all = append(all,
		besideRelease("apps", scenario{site: apps, users: sydney, firstVisits: 3}),
		besideRelease("club", scenario{site: worker, users: sydney, manifest: localReads, firstVisits: 5, quiet: true}),
	)
	return append(all, comparison{
		part:     "lossy",
		cluster:  &scenario{site: worker, users: users, joining: distant, busy: true},
		baseline: &scenario{site: worker, users: users, busy: true},
	})
}

// selectParts returns the comparisons of the parts in a comma-separated list, or all if it is empty.
func selectParts(list string) ([]comparison, error) {
	all := allComparisons()
	if list == "" {
		return all, nil
	}
	var known []string
	for _, c := range all {
		known = append(known, c.part)
	}
	asked := strings.Split(list, ",")
	for _, name := range asked {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown part %q: choose from %s", name, strings.Join(slices.Compact(known), ", "))
		}
	}
	return slices.DeleteFunc(all, func(c comparison) bool { return !slices.Contains(asked, c.part) }), nil
}
