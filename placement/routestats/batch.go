package routestats

import (
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// maxBatchPaths limits the samples with round trips, and separately those without. A scanner's requests rarely make
	// round trips, so they cannot crowd out the routes that matter.
	maxBatchPaths = 128
	// maxBatchHosts is the number of samples, of each of these two kinds, from which further hosts are counted together.
	maxBatchHosts = 3 * maxBatchPaths
	// maxDestinationSets limits the different destinations, or sets of concurrent ones, of one path.
	maxDestinationSets = 16
)

// Request is a request that has ended.
type Request struct {
	Method, Path string
	Class        placement.RouteClass
	Steps        map[string]int // as returned by roundtrip.Trace.Finish

	// Partial is set if the request failed, was rejected or was abandoned. It may have ended before its last call, so its
	// steps are a lower bound for its route.
	Partial bool
}

// Called reports whether the request has made a round trip to a destination.
func (r *Request) Called(destination string) bool { return hasDestination(r.Steps, destination) }

func hasDestination(steps map[string]int, destination string) bool {
	for set := range steps {
		for to := range strings.FieldsSeq(set) {
			if to == destination {
				return true
			}
		}
	}
	return false
}

// Sample is the sum of the requests with one pattern and class.
type Sample struct {
	Route    string         `json:"route"`
	From     perigee.Region `json:"from"`
	Requests int            `json:"requests"`
	Steps    map[string]int `json:"steps,omitempty"` // as returned by roundtrip.Trace.Finish

	Host        string `json:"host,omitempty"`
	Credentials bool   `json:"credentials,omitempty"`
	Partial     bool   `json:"partial,omitempty"`
	Squares     int    `json:"squares,omitempty"` // the sum of the squares of the numbers that were added to Steps
}

func (s *Sample) class() placement.RouteClass {
	return placement.RouteClass{Host: s.Host, From: s.From, Credentials: s.Credentials}
}

type sampleKey struct {
	route   string
	class   placement.RouteClass
	partial bool
}

// Batch holds the requests that a worker has not reported yet. The zero value is empty.
type Batch struct {
	samples   map[sampleKey]*Sample
	withSteps int // samples whose first request made round trips
}

// Add counts a request. known has the function's current routes, and may be nil.
func (b *Batch) Add(r Request, known *Matcher) {
	if r.Partial && len(r.Steps) == 0 {
		return
	}

	s := b.sampleFor(r, known)
	s.Requests++
	for to, n := range r.Steps {
		if s.Steps == nil {
			s.Steps = map[string]int{}
		}
		if s.Steps[to] > 0 || len(s.Steps) < maxDestinationSets {
			s.Steps[to] += n
			s.Squares += n * n
		}
	}
}

// sampleFor finds or adds the sample that counts a request.
func (b *Batch) sampleFor(r Request, known *Matcher) *Sample {
	var parts [1 + maxSegments]string
	p := appendPattern(parts[:0], r.Method, r.Path)
	key, used := sampleKey{p.String(), r.Class, r.Partial}, b.withSteps
	if len(r.Steps) == 0 {
		used = len(b.samples) - b.withSteps
	}

	// As the batch fills up, new paths are counted under their routes, and then without their hosts.
	s := b.samples[key]
	if s == nil && used >= maxBatchPaths {
		key.route = known.generalize(p)
		s = b.samples[key]
	}
	if s == nil && used >= maxBatchHosts {
		key.class.Host = ""
		s = b.samples[key]
	}

	if s == nil {
		if b.samples == nil {
			b.samples = map[sampleKey]*Sample{}
		}
		if len(r.Steps) > 0 {
			b.withSteps++
		}
		key.class.Host = strings.Clone(key.class.Host) // it may be part of a long request line
		s = &Sample{
			Route:       key.route,
			From:        r.Class.From,
			Host:        key.class.Host,
			Credentials: r.Class.Credentials,
			Partial:     r.Partial,
		}
		b.samples[key] = s
	}
	return s
}

// Take returns the samples and empties the batch.
func (b *Batch) Take() (samples []Sample) {
	for _, s := range b.samples {
		samples = append(samples, *s)
	}
	*b = Batch{}
	return samples
}
