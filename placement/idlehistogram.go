package placement

import "time"

const (
	idleBinWidth = time.Minute
	idleBinCount = 240 // four hours; longer idle periods are not distinguished

	idleMinSamples = 10 // samples needed before the histogram is used

	idleLowQuantile, idleHighQuantile = 0.05, 0.99 // quantiles that bound the keep-alive window
	idleWindowMargin                  = 0.10       // safety margin on both ends of the window, as in the paper

	// KeepIdle is how long idle code stays loaded if its idle periods cannot be predicted. It is also the minimum,
	// unless the code is unloaded early and prewarmed for the next expected request.
	KeepIdle = 5 * time.Minute
)

// Idle is a histogram, in one-minute bins, of the time between a function's requests on one node. It determines when to
// keep the code loaded, following Shahrad et al., "Serverless in the Wild" (USENIX ATC 2020). The zero value is empty.
// It is not safe for concurrent use.
type Idle struct {
	bins            [idleBinCount]uint32
	samples         uint32
	overflowSamples uint32 // number of idle periods beyond the last bin
}

// Add records n idle periods of the given length.
func (h *Idle) Add(length time.Duration, n uint32) {
	if h.samples >= 1<<20 { // decay old samples to adapt to new traffic patterns
		h.samples, h.overflowSamples = 0, h.overflowSamples/2
		for i := range h.bins {
			h.bins[i] /= 2
			h.samples += h.bins[i]
		}
		h.samples += h.overflowSamples
	}
	h.samples += n
	if i := length / idleBinWidth; i < idleBinCount {
		h.bins[i] += n
	} else {
		h.overflowSamples += n
	}
}

// Windows returns the interval after the last request during which the code should be loaded. 95% of idle periods are
// longer than from, and 99% are shorter than to.
func (h *Idle) Windows() (from, to time.Duration) {
	if h.samples < idleMinSamples || h.overflowSamples > h.samples/20 {
		return 0, KeepIdle // too few samples, or too many out of range
	}
	head, tail, sum := -1, idleBinCount-1, uint32(0)
	for i, n := range h.bins {
		sum += n
		if head < 0 && float64(sum) > idleLowQuantile*float64(h.samples) {
			head = i
		}
		if float64(sum) >= idleHighQuantile*float64(h.samples) {
			tail = i
			break
		}
	}
	from = time.Duration((1 - idleWindowMargin) * float64(time.Duration(max(0, head))*idleBinWidth))
	to = time.Duration((1 + idleWindowMargin) * float64(time.Duration(tail+1)*idleBinWidth))
	if from == 0 {
		to = max(to, KeepIdle) // the memory costs less than cold starts for 1% of requests
	}
	return from, to
}

// Loaded reports whether code should be loaded after being idle for the given time. It always stays loaded for the
// grace period, so that requests in transit can arrive.
func (h *Idle) Loaded(idle, grace time.Duration) bool {
	from, to := h.Windows()
	return idle < grace || (idle >= from && idle < to)
}
