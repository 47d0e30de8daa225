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
	printTable(c, "one node", cluster, oneNode)
	for i, region := range c.cluster.users {
		figure := func(name string, value float64) { fmt.Printf("journeys_%s_%s_%s %.3f\n", c.part, region, name, value) }
		many, one := cluster.users[i].steady, oneNode.users[i].steady
		figure("visit_ms", many.total())
		figure("one_node_ms", one.total())
		figure("extra_ms", many.total()-one.total())
		figure("vs_one_node", many.total()/one.total())
		for n, first := range cluster.users[i].first {
			name := fmt.Sprint("visit", n+1)
			figure(name+"_ms", first.total())
			figure(name+"_one_node_ms", oneNode.users[i].first[n].total())
			figure(name+"_extra_round_trips", (first.total()-many.total())/1000/cluster.users[i].roundTrip.Seconds())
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

// reportBesideRelease compares first visits with those to an earlier release.
func reportBesideRelease(c comparison, current, earlier *measurement) {
	printTable(c, "release", current, earlier)
	for i, region := range c.cluster.users {
		// figures compares the medians of one measure over some of the first visits.
		figures := func(name string, from, to int, measure func(timings) float64) {
			ms := func(m *measurement) float64 {
				var times []float64
				for _, visit := range m.users[i].first[from:to] {
					times = append(times, measure(visit))
				}
				return median(times)
			}
			prefix := fmt.Sprintf("journeys_%s_%s_%s", c.part, region, name)
			fmt.Printf("%s_ms %.3f\n", prefix, ms(current))
			fmt.Printf("%s_release_ms %.3f\n", prefix, ms(earlier))
			fmt.Printf("%s_vs_release %.3f\n", prefix, ms(current)/ms(earlier))
		}

		if c.cluster.site != apps {
			figures("first", 0, 1, timings.total)
			figures("quiet", 1, c.cluster.firstVisits, timings.total)
			continue
		}
		for j, app := range apps.steps {
			figures(app.name, 0, c.cluster.firstVisits, func(t timings) float64 { return t[j] })
		}
	}
}

func reportCrowd(prefix string, c *crowd) {
	fmt.Printf("%s_page_ms %.0f\n", prefix, stats.Median(c.times))
	fmt.Printf("%s_page_p99_ms %.0f\n", prefix, stats.NearestRank(c.times, 0.99))
	fmt.Printf("%s_failed_pages %d\n", prefix, c.failed)
	fmt.Printf("%s_failed_pages_trials %d\n", prefix, len(c.times))
}

func printTable(c comparison, baselineLabel string, cluster, baseline *measurement) {
	fmt.Fprintf(os.Stderr, "\n%s, in ms, with the data on %v\n%-20s", c.part, cluster.replicas, "")
	for _, s := range c.cluster.site.steps {
		fmt.Fprintf(os.Stderr, "%9s", s.name)
	}
	fmt.Fprintf(os.Stderr, "%9s\n", "visit")
	for i, region := range c.cluster.users {
		printUser(string(region)+" "+baselineLabel, baseline.users[i])
		printUser(string(region)+" cluster", cluster.users[i])
	}
}

func printUser(label string, u userTimings) {
	for n, times := range u.first {
		printRow(fmt.Sprint(label, ", ", n+1), times)
	}
	printRow(label, u.steady)
}

func printRow(label string, times timings) {
	fmt.Fprintf(os.Stderr, "%-20s", label)
	for _, ms := range times {
		fmt.Fprintf(os.Stderr, "%9.0f", ms)
	}
	fmt.Fprintf(os.Stderr, "%9.0f\n", times.total())
}
