package routestats

import "github.com/perigee-edge/perigee"

const (
	// maxBatchPaths limits the samples with round trips, and separately those without. A scanner's requests rarely make
	// round trips, so they cannot crowd out the routes that matter.
	maxBatchPaths = 128
	// maxDestinationSets limits the different destinations, or sets of concurrent ones, of one path.
	maxDestinationSets = 16
)

// Sample is the sum of the requests with one pattern and entry region.
type Sample struct {
	Route    string         `json:"route"`
	From     perigee.Region `json:"from"`
	Requests int            `json:"requests"`
	Steps    map[string]int `json:"steps,omitempty"` // as returned by roundtrip.Trace.Finish
}

type sampleKey struct {
	route string
	from  perigee.Region
}

// Batch holds the requests that a worker has not reported yet. The zero value is empty.
type Batch struct {
	samples   map[sampleKey]*Sample
	withSteps int // samples whose first request made round trips
}

// Add counts a request. known has the function's current routes, and may be nil.
func (b *Batch) Add(method, path string, from perigee.Region, steps map[string]int, known *Matcher) {
	var parts [1 + maxSegments]string
	p := appendPattern(parts[:0], method, path)
	key, used := sampleKey{p.String(), from}, b.withSteps
	if len(steps) == 0 {
		used = len(b.samples) - b.withSteps
	}
	s := b.samples[key]
	if s == nil && used >= maxBatchPaths {
		key.route = known.generalize(p)
		s = b.samples[key]
	}
	if s == nil {
		if b.samples == nil {
			b.samples = map[sampleKey]*Sample{}
		}
		if len(steps) > 0 {
			b.withSteps++
		}
		s = &Sample{Route: key.route, From: from}
		b.samples[key] = s
	}
	s.Requests++
	for to, n := range steps {
		if s.Steps == nil {
			s.Steps = map[string]int{}
		}
		if s.Steps[to] > 0 || len(s.Steps) < maxDestinationSets {
			s.Steps[to] += n
		}
	}
}

// Take returns the samples and empties the batch.
func (b *Batch) Take() (samples []Sample) {
	for _, s := range b.samples {
		samples = append(samples, *s)
	}
	*b = Batch{}
	return samples
}
