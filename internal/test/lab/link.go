package lab

import "time"

// LinkConfig describes one direction of a link. The zero value is a reliable link with the latency between the
// nodes' regions.
type LinkConfig struct {
	RTT       time.Duration // twice this direction's latency; 0 = derive from the regions
	Jitter    time.Duration // maximum extra delay, uniformly distributed; packets stay in order
	Loss      float64       // packet loss rate, from 0 to 1
	Bandwidth int64         // bit/s; 0 = only the nodes' own limits apply
	Bursts    LossBursts    // periods of higher loss
}

// LossBursts describes the recurring periods in which a link is congested. The first begins when the link is configured.
type LossBursts struct {
	Every  time.Duration // from the start of one burst to that of the next; 0 = no bursts
	Length time.Duration
	Loss   float64 // replaces LinkConfig.Loss during a burst
}

// link is a one-way connection between two nodes. It is guarded by network.mu.
type link struct {
	LinkConfig
	delay       time.Duration // one-way latency
	shaper      trafficShaper
	blocked     bool
	flapPeriod  time.Duration // length of each up and down period; 0 = no flapping
	flapStart   time.Time     // when the flapping began
	configured  time.Time     // when the first burst began
	lastArrival time.Time     // arrival time of the previous packet
}

// isUp reports whether the link delivers packets at the given time.
func (l *link) isUp(now time.Time) bool {
	if l.blocked {
		return false
	}
	return l.flapPeriod == 0 || now.Sub(l.flapStart)/l.flapPeriod%2 == 1 // the link starts down
}

// lossAt returns the probability that a packet which is sent at the given time is lost.
func (l *link) lossAt(now time.Time) float64 {
	if b := l.Bursts; b.Every > 0 && now.Sub(l.configured)%b.Every < b.Length {
		return b.Loss
	}
	return l.Loss
}

// trafficShaper limits bandwidth by queueing packets. It is guarded by network.mu.
type trafficShaper struct {
	bitsPerSecond int64         // bit/s; 0 = unlimited
	maxQueueDelay time.Duration // packets that would wait longer than this are dropped
	busyUntil     time.Time     // departure time of the last queued packet
}

// enqueue returns the departure time of a packet that arrives now, or false if the queue is full.
func (l *trafficShaper) enqueue(now time.Time, bytes int) (time.Time, bool) {
	if l.bitsPerSecond == 0 {
		return now, true
	}
	start := now
	if l.busyUntil.After(now) {
		start = l.busyUntil
	}
	if start.Sub(now) > l.maxQueueDelay {
		return time.Time{}, false
	}
	l.busyUntil = start.Add(time.Duration(int64(bytes) * 8 * int64(time.Second) / l.bitsPerSecond))
	return l.busyUntil, true
}
