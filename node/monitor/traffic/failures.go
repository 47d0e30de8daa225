package traffic

import "time"

// This file decides whether a function is failing, and summarizes why. It does no I/O.
//
// Routes compares each request's outcome with what is normal for its route, and Findings judges the resulting symptoms.
// UncaughtLog counts the exceptions that no response reveals.

const (
	// FailureWindow is the period over which requests are judged.
	FailureWindow = 5 * time.Minute
	// MaxShare is the share of 5xx responses above which a whole function is failing. The alert PerigeeFunctionErrors in
	// configs/prometheus-alerts.yml has the same threshold.
	MaxShare = 0.05
	// MinErrors keeps a few failed requests to an idle function from raising an alarm.
	MinErrors = 7

	// recoveredShare is lower than MaxShare, so that the verdict does not flap around the threshold.
	recoveredShare = MaxShare / 2
	// expectedErrors sets how many recent requests show a recovery: as many as would have had this number of errors.
	expectedErrors = 10
)

// Counts counts requests, and those among them that had a symptom.
type Counts struct{ Requests, Errors uint64 }

// Add adds o to c.
func (c *Counts) Add(o Counts) { c.Requests, c.Errors = c.Requests+o.Requests, c.Errors+o.Errors }

// Share returns the fraction of the requests that failed.
func (c Counts) Share() float64 { return float64(c.Errors) / float64(max(c.Requests, 1)) }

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
