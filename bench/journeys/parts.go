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
	quiet      bool // visits are minutes apart, and nothing else runs
	busy       bool // long links lose packets, and a crowd reads large pages
}

// comparison pairs a cluster with the single node that it should beat.
type comparison struct {
	part             string
	cluster, oneNode *scenario
}

func allComparisons() []comparison {
	users := []perigee.Region{"fra", "wdc", "syd"}
	distant := []perigee.Region{"wdc", "syd"}
	one := &scenario{site: worker, users: users}
	all := []comparison{
		{"defaults", &scenario{site: worker, users: users, joining: distant}, one},
		{"local", &scenario{site: worker, users: users, joining: distant, manifest: localReads}, one},
		{"recommended", &scenario{
			site:     worker,
			users:    users,
			joining:  []perigee.Region{"ams", "wdc", "syd"},
			manifest: localReads,
		}, one},
		{"five", &scenario{site: worker, users: users, joining: []perigee.Region{"wdc", "syd", "lon", "tok"}}, one},
		{"django", &scenario{site: django, users: users, joining: distant}, &scenario{site: django, users: users}},
		{"gateways", &scenario{site: worker, users: users, joining: distant, anyGateway: true}, one},
	}
	// Each region gets its own quiet site, because the visits of the others would interrupt its pause.
	for user := range slices.Chunk(users, 1) {
		all = append(all, comparison{
			part:    "quiet",
			cluster: &scenario{site: worker, users: user, joining: distant, quiet: true},
			oneNode: &scenario{site: worker, users: user, quiet: true},
		})
	}
	return append(all, comparison{
		part:    "lossy",
		cluster: &scenario{site: worker, users: users, joining: distant, busy: true},
		oneNode: &scenario{site: worker, users: users, busy: true},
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
