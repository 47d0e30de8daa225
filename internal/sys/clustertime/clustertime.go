// Package clustertime decides whether a machine's wall clock can be trusted, by comparing it with those of its peers.
// Code that deletes data by age asks Clock.Trusted first, and code that dates data uses Clock.Now. The package does no I/O
// and starts no goroutines.
package clustertime

import (
	"slices"
	"sync/atomic"
	"time"
)

// Tolerance is the difference up to which two clocks agree, and so the most by which data can expire early. It is far
// above the error of a measurement, and well below the minute for which a repeated write is recognized.
const Tolerance = 10 * time.Second

// Verdict is what a machine knows about its clock.
type Verdict uint8

// The verdicts.
const (
	Trusted    Verdict = iota // it agrees with a majority, or the machine has no peers
	Uncompared                // no peer has responded since the process started or the clock jumped
	Disputed                  // the clocks differ, and none has a majority
	Outvoted                  // a majority agrees on another time
)

// Judge takes the offsets of the peers' clocks from the local one. If the verdict is Outvoted, adding correction to the
// local time gives that of the majority.
func Judge(offsets []time.Duration) (v Verdict, correction time.Duration) {
	if len(offsets) == 0 {
		return Uncompared, 0
	}
	all := append([]time.Duration{0}, offsets...)
	slices.Sort(all)
	hasMajority := func(offset time.Duration) bool {
		agreeing := 0
		for _, other := range all {
			if (other - offset).Abs() <= Tolerance {
				agreeing++
			}
		}
		return 2*agreeing > len(all)
	}
	switch median := all[len(all)/2]; {
	case hasMajority(0):
		return Trusted, 0
	case hasMajority(median):
		return Outvoted, median
	}
	return Disputed, 0
}

// Jumped reports whether the wall clock was set, or the machine suspended, between two results of time.Now.
func Jumped(from, to time.Time) bool { return jumped(from.Round(0), to.Round(0), to.Sub(from)) }

func jumped(from, to time.Time, elapsed time.Duration) bool {
	return (to.Sub(from) - elapsed).Abs() > Tolerance
}

// Clock is the local clock with its latest verdict. The zero Clock is Uncompared, and a nil one is always Trusted. Its
// methods are safe for concurrent use.
type Clock struct {
	latest atomic.Pointer[judgment]
}

type judgment struct {
	verdict    Verdict
	correction time.Duration
	at         time.Time
	wall       time.Time // at, without its monotonic reading
	since      time.Time // when the verdict last changed
}

// Set records a verdict that was reached at a time. It holds until the next one, or until the clock jumps.
func (c *Clock) Set(v Verdict, correction time.Duration, at time.Time) {
	next := &judgment{v, correction, at, at.Round(0), at}
	if last := c.read(at); last.verdict == v {
		next.since = last.since
	}
	c.latest.Store(next)
}

func (c *Clock) read(now time.Time) judgment {
	if c == nil {
		return judgment{verdict: Trusted}
	}
	j := c.latest.Load()
	if j == nil || jumped(j.wall, now.Round(0), now.Sub(j.at)) {
		return judgment{verdict: Uncompared, since: now}
	}
	return *j
}

// Verdict returns the present verdict, and for how long it has held.
func (c *Clock) Verdict() (v Verdict, age time.Duration) {
	now := time.Now()
	j := c.read(now)
	return j.verdict, now.Sub(j.since)
}

// Trusted reports whether data may be deleted by age. It is false for a moment after each start, so ask again later.
func (c *Clock) Trusted() bool { return c.read(time.Now()).verdict == Trusted }

// Now returns the majority's time if the local clock is Outvoted, and otherwise the local time. It is not for measuring
// durations.
func (c *Clock) Now() time.Time {
	now := time.Now()
	return now.Add(c.read(now).correction)
}

// Later returns the later of two times.
func Later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
