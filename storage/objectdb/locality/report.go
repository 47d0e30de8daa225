package locality

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	// A class is bound to the primary above boundRatio own calls for each incoming one, and free again below freeRatio.
	boundRatio = 1.0 / minGainToLoss
	freeRatio  = boundRatio * 0.6
	// classDecay is the weight that a class's counts keep in each round with traffic.
	classDecay = 0.95

	// These say how long a flag outlasts its cause. A node that has reported ObjectsBound gets no more objects to measure.
	activeLifetime   = 10 * time.Minute
	boundLifetime    = 10 * time.Minute
	overloadLifetime = time.Minute

	maxReportedKeys = 512
)

type classKey struct{ function, namespace string }

func (k classKey) String() string { return k.function + "/" + k.namespace }

// classUse is the traffic of a class's objects on this node.
type classUse struct {
	counts
	since, usedAt time.Time
	bound         bool
}

func (s *Service) countClass(ref objectdb.Ref, recent counts, now time.Time) {
	key := classKey{ref.Function, ref.Namespace}
	c := s.classes[key]
	if c == nil {
		c = &classUse{since: now}
		s.classes[key] = c
	}
	if !c.usedAt.Equal(now) {
		c.counts = counts{incoming: classDecay * c.incoming, toData: classDecay * c.toData}
	}
	c.counts, c.usedAt = c.plus(recent), now
	s.activeAt[ref.Function] = now
}

// NoteOverload keeps new objects of a function away from this node for a while, because one could not start.
func (s *Service) NoteOverload(function string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.overloadedAt[function].IsZero() {
		s.Republish()
	}
	s.overloadedAt[function] = time.Now()
}

// Republish makes Run ask Config.Flags without waiting for the next round.
func (s *Service) Republish() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// report returns the value for Row.Objects.
func (s *Service) report(now time.Time) map[string]perigee.ObjectFlags {
	v, flags := s.cfg.View(), map[string]perigee.ObjectFlags{}
	places := func(function string) bool {
		fn := v.Desired.Functions[function]
		return fn != nil && fn.Live.Manifest.PlacesObjects()
	}
	addRecent := func(flag perigee.ObjectFlags, times map[string]time.Time, lifetime time.Duration) {
		maps.DeleteFunc(times, func(_ string, at time.Time) bool { return now.Sub(at) > lifetime })
		for function := range times {
			if places(function) {
				flags[function] |= flag
			}
		}
	}
	for function, fn := range v.Desired.Functions {
		if places(function) {
			flags[function] = s.cfg.Flags(v, fn)
		}
	}
	addRecent(perigee.ObjectsActive, s.activeAt, activeLifetime)
	s.mu.Lock()
	addRecent(perigee.ObjectsOverloaded, s.overloadedAt, overloadLifetime)
	s.mu.Unlock()
	for key, c := range s.classes {
		c.bound = c.toData > boundRatio*c.incoming || (c.bound && c.toData > freeRatio*c.incoming)
		switch {
		case !places(key.function) || (c.bound && now.Sub(c.usedAt) > boundLifetime):
			delete(s.classes, key)
		case c.bound:
			flags[key.String()] = perigee.ObjectsMeasured | perigee.ObjectsBound
		case now.Sub(c.since) >= roundInterval/2: // its first calls have had time to make their own
			flags[key.String()] = perigee.ObjectsMeasured
		}
	}
	return trimReport(flags)
}

// trimReport drops the empty entries. If there are too many others, those that keep objects away go last.
func trimReport(flags map[string]perigee.ObjectFlags) map[string]perigee.ObjectFlags {
	maps.DeleteFunc(flags, func(_ string, f perigee.ObjectFlags) bool { return f == 0 })
	for _, kept := range []perigee.ObjectFlags{^(perigee.ObjectsActive | perigee.ObjectsMeasured), 0} {
		for _, key := range slices.Sorted(maps.Keys(flags)) {
			if len(flags) > maxReportedKeys && flags[key]&kept == 0 {
				delete(flags, key)
			}
		}
	}
	return flags
}

// reported returns the flags that any running node has for a key of Row.Objects.
func reported(v *perigee.View, key string) (flags perigee.ObjectFlags) {
	for _, p := range v.Observed.Nodes {
		if p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect {
			flags |= p.Objects[key]
		}
	}
	return flags
}
