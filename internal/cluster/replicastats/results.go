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
	Refused                  // 4xx
	Unanswered               // 5xx, a crash, a timeout, or a client that gave up waiting
)

// StatusOf returns the class of an HTTP status code.
func StatusOf(code int) Status {
	switch {
	case code >= http.StatusInternalServerError:
		return Unanswered
	case code >= http.StatusBadRequest:
		return Refused
	case code >= http.StatusMultipleChoices && code != http.StatusNotModified:
		return Redirected
	}
	return Answered
}

// sample is the result of one request.
type sample struct {
	millis float32
	status Status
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

// median returns 0 if there are no results.
func (h *history) median() time.Duration {
	var times []float32
	for _, s := range h.samples[:min(h.added, windowSize)] {
		times = append(times, s.millis)
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return time.Duration(float64(times[len(times)/2]) * float64(time.Millisecond))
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

func (s summary) mean() float64 { return s.sum / max(1, s.n) }

func (s summary) deviation() float64 {
	return math.Sqrt(max(0, s.squares-s.sum*s.mean()) / max(1, s.n-1))
}

// slowAbove returns the time above which a result is much slower than these.
func (s summary) slowAbove() float64 { return 1.5*s.mean() + 2*s.deviation() + minGainToExplore }

// share returns the fraction of the results that have this status or a worse one.
func (s summary) share(status Status) float64 { return s.atLeast[status] / max(1, s.n) }

// excess returns by how much the mix of statuses is worse than that of o, as a fraction of the results.
func (s summary) excess(o summary) (most float64) {
	for status := Redirected; status <= Unanswered; status++ {
		most = max(most, s.share(status)-o.share(status))
	}
	return most
}

// evidenceOfWorseMix returns the G statistic for the claim that the mix of statuses is worse than that of o, and the
// status from which it is. Equal mixes exceed 4 in about one test of 40, and 10 in one of 1,000.
func (s summary) evidenceOfWorseMix(o summary) (evidence float64, from Status) {
	for status := Redirected; status <= Unanswered; status++ {
		a, b := s.atLeast[status], o.atLeast[status]
		if s.share(status) <= o.share(status) {
			continue
		}
		if g := 2 * (logLikelihood(a, s.n) + logLikelihood(b, o.n) - logLikelihood(a+b, s.n+o.n)); g >= evidence {
			evidence, from = g, status
		}
	}
	return evidence, from
}

func logLikelihood(k, n float64) float64 {
	if k == 0 || k == n {
		return 0
	}
	return k*math.Log(k/n) + (n-k)*math.Log(1-k/n)
}
