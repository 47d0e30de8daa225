package traffic

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
)

// maxLabeledFunctions limits the functions that have their own series. Each has at most 18.
const maxLabeledFunctions = 500

// Values of the function label that are not functions. A function's name cannot contain an underscore.
const (
	labelOther    = "_other"    // functions beyond maxLabeledFunctions
	labelUnrouted = "_unrouted" // requests that matched no function
)

// latencyBounds are the upper bounds of the exported histogram, in seconds. Each bound costs one series per function.
var latencyBounds = [...]float64{.005, .025, .1, .25, 1, 5}

var statusLabels = [...]string{status1xx: "1xx", status2xx: "2xx", status3xx: "3xx", status4xx: "4xx", status5xx: "5xx", disconnected: "gone"}

// functionTotal holds the counters of one function since the process started.
type functionTotal struct {
	stats   stats
	buckets [len(latencyBounds)]uint64 // not cumulative
}

// functionTotals is keyed by the function label.
type functionTotals map[string]*functionTotal

func (ts functionTotals) observe(r *request) {
	label := r.Function
	if label == "" {
		label = labelUnrouted
	}
	t := ts[label]
	if t == nil {
		if label != labelUnrouted && ts.labeledFunctions() >= maxLabeledFunctions {
			label = labelOther
		}
		t = ts.at(label)
	}
	t.stats.observe(r)
	if i, _ := slices.BinarySearch(latencyBounds[:], r.Duration.Seconds()); i < len(t.buckets) {
		t.buckets[i]++
	}
}

func (ts functionTotals) at(label string) *functionTotal {
	if ts[label] == nil {
		ts[label] = &functionTotal{}
	}
	return ts[label]
}

func (ts functionTotals) labeledFunctions() int {
	n := len(ts)
	for _, label := range [...]string{labelOther, labelUnrouted} {
		if ts[label] != nil {
			n--
		}
	}
	return n
}

// update drops the series of removed functions. If all functions fit, it creates their series before the first request,
// because Prometheus does not count the first value of a series as an increase. Otherwise, series are reserved for
// functions that get requests.
func (ts functionTotals) update(functions map[string]*perigee.Function) {
	crowded := len(functions) > maxLabeledFunctions
	for label, t := range ts {
		if label != labelOther && label != labelUnrouted && (functions[label] == nil || (crowded && t.stats.requests() == 0)) {
			delete(ts, label)
		}
	}
	if !crowded {
		for name := range functions {
			ts.at(name)
		}
	}
}

// collector exports the totals of a Recorder.
type collector struct {
	recorder                                           *Recorder
	requests, exceptions, refused, coldStarts, latency *prometheus.Desc
}

// Collector returns the metrics per function of a gateway in the region entry.
func (r *Recorder) Collector(entry perigee.Region) prometheus.Collector {
	const functionHelp = " Label function: its name, _unrouted or _other. Label entry_region: this node's region."
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("perigee_function_"+name, help+functionHelp, append([]string{"function"}, labels...), prometheus.Labels{"entry_region": string(entry)})
	}
	return &collector{
		recorder: r,
		requests: desc("requests_total", "Requests that this gateway received, wherever they ran. "+
			"Label status: 1xx (WebSocket), 2xx, 3xx, 4xx, 5xx, gone (the client disconnected).", "status"),
		exceptions: desc("exceptions_total", "Requests in which the function threw an uncaught exception, crashed or exceeded a limit."),
		refused:    desc("refused_total", "Requests that got an error from the gateway without running the function."),
		coldStarts: desc("cold_starts_total", "Requests that waited for the function to be loaded."),
		latency:    desc("request_seconds", "Latency from receiving the request headers to the end of the response, including forwarding to another node."),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.requests, c.exceptions, c.refused, c.coldStarts, c.latency} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(to chan<- prometheus.Metric) {
	c.recorder.flush()
	c.recorder.mu.Lock()
	labels, totals := make([]string, 0, len(c.recorder.totals)), make([]functionTotal, 0, len(c.recorder.totals))
	for label, t := range c.recorder.totals {
		labels, totals = append(labels, label), append(totals, *t)
	}
	c.recorder.mu.Unlock()

	count := func(d *prometheus.Desc, n uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
	}
	for i, function := range labels {
		s := &totals[i].stats
		for class, status := range statusLabels {
			if rare := class == status1xx || class == disconnected; !rare || s[class] > 0 {
				count(c.requests, s[class], function, status)
			}
		}
		count(c.exceptions, s[exceptions], function)
		count(c.refused, s[refused], function)
		count(c.coldStarts, s[coldStarts], function)
		buckets, sum := make(map[float64]uint64, len(latencyBounds)), uint64(0)
		for j, bound := range latencyBounds {
			sum += totals[i].buckets[j]
			buckets[bound] = sum
		}
		to <- prometheus.MustNewConstHistogram(c.latency, s.requests(), float64(s[sumMicros])/1e6, buckets, function)
	}
}
