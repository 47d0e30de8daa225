package peerlink

import (
	"sync/atomic"
	"time"
)

// A node that is short of CPU time sees every answer late. If it blamed the network, it would search for relays, open tunnels and
// repeat handshakes, all of which takes more CPU time. It therefore extends its timeouts while its own timers are late.
const (
	ordinaryLag  = 25 * time.Millisecond // a busy node stays below this on average
	maxLagSample = pathTick              // so that a single pause has little effect
	lagSamples   = 8                     // the weight of the average against a new sample
	// slackPerLag is large because a handshake waits for the scheduler many times, and some waits far exceed the average.
	slackPerLag = 24
	maxSlack    = 3 * time.Second
)

// starvation tracks how late this process runs. One goroutine calls observe, and any may call slack.
type starvation struct {
	averageLag atomic.Int64 // nanoseconds
}

// observe records how long after its time a tick was handled.
func (s *starvation) observe(lag time.Duration) {
	s.averageLag.Add((int64(min(lag, maxLagSample)) - s.averageLag.Load()) / lagSamples)
}

// slack returns the time to add to timeouts and to the pauses between attempts. It is 0 unless the node is starved.
func (s *starvation) slack() time.Duration {
	return min(max(0, time.Duration(s.averageLag.Load())-ordinaryLag)*slackPerLag, maxSlack)
}
