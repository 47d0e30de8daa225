// Package failures decides whether a function's requests are failing, and summarizes why. It does no I/O.
//
// Routes compares each request's outcome with what is normal for its route, and Findings judges the resulting symptoms.
//
// Minutes judges the share of 5xx responses of a whole function, for `perigee status` and the dashboard.
// The alert PerigeeFunctionErrors in configs/prometheus-alerts.yml has the same thresholds, and a test in package node
// compares the two.
package failures

import (
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// Window is the period over which requests are judged.
	Window = 5 * time.Minute
	// MaxShare is the share of 5xx responses above which requests are failing.
	MaxShare = 0.05
	// MinErrors keeps a few failed requests to an idle function from raising an alarm.
	MinErrors = 7

	// recoveredShare is lower than MaxShare, so that the verdict does not flap around the threshold.
	recoveredShare = MaxShare / 2
	// expectedErrors sets how many recent requests show a recovery: as many as would have had this number of errors.
	expectedErrors = 10
)

// Counts counts requests, and those among them that got a 5xx response.
type Counts struct{ Requests, Errors uint64 }

// Add adds o to c.
func (c *Counts) Add(o Counts) { c.Requests, c.Errors = c.Requests+o.Requests, c.Errors+o.Errors }

// Share returns the fraction of the requests that failed.
func (c Counts) Share() float64 { return float64(c.Errors) / float64(max(c.Requests, 1)) }

// Minutes holds the counts of each minute of the Window. The minute in progress comes first.
type Minutes [Window/time.Minute + 1]Counts

// Add adds a row that is grouped by time.
func (m *Minutes) Add(row *admin.TrafficRow, now time.Time) {
	age := max(0, int(now.Truncate(time.Minute).Sub(row.Time)/time.Minute)) // another node's clock may be ahead
	if age < len(m) {
		m[age].Add(Counts{row.Requests, row.Status5xx})
	}
}

// Total returns the sum of all minutes.
func (m *Minutes) Total() (sum Counts) {
	for _, c := range m {
		sum.Add(c)
	}
	return sum
}

// Failing reports whether too many requests of the Window failed, and the failures have not ended.
func (m *Minutes) Failing() bool {
	total := m.Total()
	return total.Errors >= MinErrors && total.Share() > MaxShare && m[0].Errors+m[1].Errors > 0 && !recovered(m[:], total.Share())
}

// Ended reports whether the latest requests, oldest first, show that the failures have ended. They show it up to two
// minutes sooner than the counts do. Failures before the function's last change count as ended until another one occurs.
func (m *Minutes) Ended(latest []*admin.Request, lastChange time.Time) bool {
	var lastError time.Time
	var sinceFirstError, outage Counts // outage spans the first to the last error
	newestFirst := make([]Counts, len(latest))
	for i, r := range latest {
		c := Counts{Requests: 1}
		if r.Status >= 500 {
			c.Errors, lastError = 1, r.Time
		}
		newestFirst[len(latest)-1-i] = c
		if !lastError.IsZero() {
			sinceFirstError.Add(c)
		}
		if c.Errors > 0 {
			outage = sinceFirstError
		}
	}
	share := m.Total().Share()
	if outage.Errors >= MinErrors { // the Window dilutes a short outage
		share = max(share, outage.Share())
	}
	return (!lastError.IsZero() && lastError.Before(lastChange)) || recovered(newestFirst, share)
}

// recovered reports whether the most recent requests are numerous enough to tell, and almost all of them succeeded.
// share is the fraction of requests that failed before.
func recovered(newestFirst []Counts, share float64) bool {
	var recent Counts
	for _, c := range newestFirst {
		recent.Add(c)
		if float64(recent.Requests)*share >= expectedErrors {
			return recent.Share() <= recoveredShare
		}
	}
	return false
}
