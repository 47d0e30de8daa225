package replicastats

import (
	"math"
	"net/http"
	"slices"
	"time"
)

// Status is a class of responses. A higher value is worse for the client.
type Status uint8

// The classes of responses.
const (
	Answered   Status = iota // 1xx, 2xx and 304
	Redirected               // the other 3xx, as to a login page
	NotFound                 // 404 and 410, which scanners get everywhere, and which would hide a few refusals
	Refused                  // the other 4xx
	Unanswered               // 5xx, a crash, a timeout, or a client that gave up waiting
)

// StatusOf returns the class of an HTTP status code.
func StatusOf(code int) Status {
	switch {
	case code >= http.StatusInternalServerError:
		return Unanswered
	case code == http.StatusNotFound, code == http.StatusGone:
		return NotFound
	case code >= http.StatusBadRequest:
		return Refused
	case code >= http.StatusMultipleChoices && code != http.StatusNotModified:
		return Redirected
	}
	return Answered
}

// sample is the result of one request.
type sample struct {
	millis    float32
	status    Status
	abandoned bool
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// history holds the latest results in one region.
type history struct {
	samples [windowSize]sample
	added   int
}

func (h *history) add(s sample) {
	h.samples[h.added%windowSize] = s
	h.added++
}

// latest summarizes up to n results.
func (h *history) latest(n int) (s summary) {
	for i := range min(n, h.added, windowSize) {
		s.add(h.samples[(h.added-1-i)%windowSize])
	}
	return s
}

func (h *history) all() summary { return h.latest(windowSize) }

// keep drops all but the latest n results.
func (h *history) keep(n int) {
	old := *h
	h.added = 0
	for i := max(0, old.added-n); i < old.added; i++ {
		h.add(old.samples[i%windowSize])
	}
}

// median returns the median time and the number of results behind it. It leaves out abandoned requests, whose time is
// only a lower bound.
func (h *history) median() (time.Duration, int) {
	var times []float32
	for _, s := range h.samples[:min(h.added, windowSize)] {
		if !s.abandoned {
			times = append(times, s.millis)
		}
	}
	if len(times) == 0 {
		return 0, 0
	}
	slices.Sort(times)
	return time.Duration(float64(times[len(times)/2]) * float64(time.Millisecond)), len(times)
}

// summary describes a set of results. Times are in milliseconds.
type summary struct {
	n, sum, squares float64
	atLeast         [Unanswered + 1]float64 // results with each status or a worse one
}

func (s *summary) add(r sample) {
	t := float64(r.millis)
	s.n, s.sum, s.squares = s.n+1, s.sum+t, s.squares+t*t
	for status := range r.status + 1 {
		s.atLeast[status]++
	}
}

func (s *summary) merge(o summary) {
	s.n, s.sum, s.squares = s.n+o.n, s.sum+o.sum, s.squares+o.squares
	for status := range s.atLeast {
		s.atLeast[status] += o.atLeast[status]
	}
}

// scale changes the weight of the results.
func (s *summary) scale(factor float64) {
	s.n, s.sum, s.squares = factor*s.n, factor*s.sum, factor*s.squares
	for status := range s.atLeast {
		s.atLeast[status] *= factor
	}
}

func (s summary) mean() float64 { return s.sum / max(1, s.n) }

func (s summary) deviation() float64 {
	return math.Sqrt(max(0, s.squares-s.sum*s.mean()) / max(1, s.n-1))
}

// isUnusual reports whether a result is much slower than these, or has a status that is rare among them.
func (s summary) isUnusual(r sample) bool {
	return s.share(r.status) <= rareFailureRate || float64(r.millis) > 1.5*s.mean()+2*s.deviation()+minGainToExplore
}

// share returns the fraction of the results that have this status or a worse one.
func (s summary) share(status Status) float64 { return s.atLeast[status] / max(1, s.n) }

// excess returns by how much the mix of statuses is worse than that of o, as a fraction of the results.
func (s summary) excess(o summary) (most float64) {
	for status := Redirected; status <= Unanswered; status++ {
		most = max(most, s.share(status)-o.share(status))
	}
	return most
}

// failsTwiceAsOften reports whether some statuses are at least twice as frequent as in o, and not negligible.
func (s summary) failsTwiceAsOften(o summary) bool {
	for status := Redirected; status <= Unanswered; status++ {
		if s.share(status) >= max(negligibleShare, 2*o.share(status)) {
			return true
		}
	}
	return false
}

// evidenceOfWorseMix returns the G statistic for the claim that the mix of statuses is worse than that of o, and the
// status from which it is. Equal mixes exceed 4 in about one test of 40, and 10 in one of 1,000.
func (s summary) evidenceOfWorseMix(o summary) (evidence float64, from Status) {
	for status := Redirected; status <= Unanswered; status++ {
		a, b := s.atLeast[status], o.atLeast[status]
		if s.share(status) <= o.share(status) {
			continue
		}
		if g := gStatistic(a, s.n, b, o.n); g >= evidence {
			evidence, from = g, status
		}
	}
	return evidence, from
}

// gStatistic returns the evidence that a of m and b of n are different shares.
func gStatistic(a, m, b, n float64) float64 {
	return 2 * (logLikelihood(a, m) + logLikelihood(b, n) - logLikelihood(a+b, m+n))
}

func logLikelihood(k, n float64) float64 {
	if k <= 0 || k >= n {
		return 0
	}
	return k*math.Log(k/n) + (n-k)*math.Log(1-k/n)
}
