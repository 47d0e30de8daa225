package traffic

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/perigee-edge/perigee/node/admin"
)

// The values of a stats. Their indexes are stored on disk and sent between nodes, so they must not change. A decoder
// skips indexes that it does not know.
const (
	status1xx = iota
	status2xx
	status3xx
	status4xx
	status5xx
	disconnected
	exceptions
	refused
	coldStarts
	cacheHits
	sumMicros
	maxMicros
	firstBucket
	numValues = firstBucket + numBuckets
)

// The latency histogram has four buckets for each doubling of the microseconds. The first bucket ends at 80 µs, and the
// last one holds everything from about two minutes up.
const (
	minOctave  = 6
	numBuckets = 21 * 4
)

// statusClientClosed is the status that the gateway reports if the client left before the response.
const statusClientClosed = 499

// stats holds the counters and the latency histogram of a group of requests. Two stats merge without loss.
type stats [numValues]uint64

func (s *stats) observe(r *request) {
	s[statusClass(r.Status)]++
	if f := r.Failure; f != nil && f.Exception {
		s[exceptions]++
	} else if f != nil && f.Refused {
		s[refused]++
	}
	if r.ColdStart {
		s[coldStarts]++
	}
	if r.CacheHit {
		s[cacheHits]++
	}
	micros := uint64(max(r.Duration.Microseconds(), 0))
	s[sumMicros] += micros
	s[maxMicros] = max(s[maxMicros], micros)
	s[firstBucket+bucketOf(micros)]++
}

// statusClass returns the index of the counter for an HTTP status.
func statusClass(status int) int {
	if status == statusClientClosed || status < 100 || status > 599 {
		return disconnected
	}
	return status1xx + status/100 - 1
}

func bucketOf(micros uint64) int {
	octave := bits.Len64(micros) - 1
	if octave < minOctave {
		return 0
	}
	return min((octave-minOctave)*4+int(micros>>(octave-2))&3, numBuckets-1)
}

// bucketStart returns the smallest latency in a bucket, in microseconds.
func bucketStart(i int) uint64 {
	if i == 0 {
		return 0
	}
	return uint64(4+i%4) << (i/4 + minOctave - 2)
}

func (s *stats) merge(other *stats) {
	longest := max(s[maxMicros], other[maxMicros])
	for i, n := range other {
		s[i] += n
	}
	s[maxMicros] = longest
}

func (s *stats) requests() (n uint64) {
	for _, count := range s[status1xx : disconnected+1] {
		n += count
	}
	return n
}

// quantile estimates a quantile of the latency in microseconds, by interpolating within its bucket.
func (s *stats) quantile(q float64) float64 {
	rank, seen := math.Ceil(q*float64(s.requests())), 0.0
	for i, n := range s[firstBucket:] {
		if n == 0 || seen+float64(n) < rank {
			seen += float64(n)
			continue
		}
		if rank == float64(s.requests()) {
			break
		}
		low, high := float64(bucketStart(i)), float64(s[maxMicros])
		if i < numBuckets-1 {
			high = min(high, float64(bucketStart(i+1)))
		}
		return low + (high-low)*(rank-seen-0.5)/float64(n)
	}
	return float64(s[maxMicros])
}

func (s *stats) summary() admin.TrafficStats {
	millis := func(micros float64) float64 { return math.Round(micros) / 1000 }
	n := s.requests()
	return admin.TrafficStats{
		Requests:     n,
		Status1xx:    s[status1xx],
		Status2xx:    s[status2xx],
		Status3xx:    s[status3xx],
		Status4xx:    s[status4xx],
		Status5xx:    s[status5xx],
		Disconnected: s[disconnected],
		Exceptions:   s[exceptions],
		Refused:      s[refused],
		ColdStarts:   s[coldStarts],
		CacheHits:    s[cacheHits],
		P50:          millis(s.quantile(.5)),
		P95:          millis(s.quantile(.95)),
		P99:          millis(s.quantile(.99)),
		Mean:         millis(float64(s[sumMicros]) / float64(max(n, 1))),
		Max:          millis(float64(s[maxMicros])),
	}
}

// encode appends the values that are not zero, each as an index byte and a varint, preceded by their total length.
func (s *stats) encode(b []byte) []byte {
	var buffer [numValues * (1 + binary.MaxVarintLen64)]byte
	values := buffer[:0]
	for i, n := range s {
		if n != 0 {
			values = binary.AppendUvarint(append(values, byte(i)), n)
		}
	}
	return appendBytes(b, values)
}

// mergeEncoded adds values from encode, without their length. It reports whether they were well-formed.
func (s *stats) mergeEncoded(values []byte) bool {
	for len(values) > 0 {
		n, size := binary.Uvarint(values[1:])
		if size <= 0 {
			return false
		}
		if i := values[0]; i == maxMicros {
			s[i] = max(s[i], n)
		} else if i < numValues {
			s[i] += n
		}
		values = values[1+size:]
	}
	return true
}
