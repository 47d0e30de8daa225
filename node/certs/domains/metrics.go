package domains

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
)

// collector counts the domains at each scrape.
type collector struct {
	view    func() *perigee.View
	domains *prometheus.Desc
}

// NewCollector returns the metric of the domains in a View.
func NewCollector(view func() *perigee.View) prometheus.Collector {
	const help = "Customers' domains in the whole cluster. Label function: the function that claims them. Label state: waiting, ordering, active or failing."
	return &collector{view, prometheus.NewDesc("perigee_function_domains", help, []string{"function", "state"}, nil)}
}

func (c *collector) Describe(ch chan<- *prometheus.Desc) { ch <- c.domains }

func (c *collector) Collect(ch chan<- prometheus.Metric) {
	type series struct {
		function string
		state    perigee.DomainState
	}

	desired, now := c.view().Desired, time.Now()
	counts := map[series]float64{}
	for d := range desired.Domains.All() {
		state, _ := shownState(desired, d, now)
		counts[series{d.Function, state}]++
	}

	for function := range desired.Domains.Counts() {
		for _, state := range []perigee.DomainState{perigee.DomainWaiting, perigee.DomainOrdering, perigee.DomainActive, perigee.DomainFailing} {
			ch <- prometheus.MustNewConstMetric(c.domains, prometheus.GaugeValue, counts[series{function, state}], function, string(state))
		}
	}
}
