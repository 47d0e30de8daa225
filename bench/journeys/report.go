//go:build linux

package main

import (
	"fmt"
	"os"
	"slices"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// report prints the figures of a comparison, and the steps behind them on standard error.
func report(c comparison, cluster, oneNode *measurement) {
	steps := c.cluster.site.steps
	fmt.Fprintf(os.Stderr, "\n%s, in ms, with the data on %v\n%-20s", c.part, cluster.replicas, "")
	for _, s := range steps {
		fmt.Fprintf(os.Stderr, "%9s", s.name)
	}
	fmt.Fprintf(os.Stderr, "%9s\n", "visit")
	for i, region := range c.cluster.users {
		printRow(string(region)+" one node", oneNode.typical[i])
		printRow(string(region)+" cluster", cluster.typical[i])
		printRow(string(region)+" one node, first", oneNode.first[i])
		printRow(string(region)+" cluster, first", cluster.first[i])
	}
	for i, region := range c.cluster.users {
		figure := func(name string, value float64) { fmt.Printf("journeys_%s_%s_%s %.3f\n", c.part, region, name, value) }
		many, one := cluster.typical[i], oneNode.typical[i]
		figure("visit_ms", many.total())
		figure("one_node_ms", one.total())
		figure("extra_ms", many.total()-one.total())
		figure("vs_one_node", many.total()/one.total())
		if !c.cluster.anyGateway { // a single visit covers only one gateway
			figure("first_vs_one_node", cluster.first[i].total()/oneNode.first[i].total())
		}
		var reads []float64
		for j, s := range steps {
			if s.onlyReads {
				reads = append(reads, many[j]-one[j])
			}
			if s.name == "new_room" {
				figure("new_room_extra_ms", many[j]-one[j])
			}
		}
		figure("read_extra_ms", slices.Max(reads))
	}
	if c.cluster.busy {
		reportCrowd("journeys_"+c.part, &cluster.crowd)
		reportCrowd("journeys_"+c.part+"_one_node", &oneNode.crowd)
	}
}

func reportCrowd(prefix string, c *crowd) {
	fmt.Printf("%s_page_ms %.0f\n", prefix, stats.Median(c.times))
	fmt.Printf("%s_page_p99_ms %.0f\n", prefix, stats.NearestRank(c.times, 0.99))
	fmt.Printf("%s_failed_pages %d\n", prefix, c.failed)
	fmt.Printf("%s_failed_pages_trials %d\n", prefix, len(c.times))
}

func printRow(label string, times timings) {
	fmt.Fprintf(os.Stderr, "%-20s", label)
	for _, ms := range times {
		fmt.Fprintf(os.Stderr, "%9.0f", ms)
	}
	fmt.Fprintf(os.Stderr, "%9.0f\n", times.total())
}
