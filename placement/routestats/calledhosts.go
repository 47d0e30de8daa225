package routestats

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// hostMemory is how long a class of requests may go on without calling a host before it no longer counts as a caller.
const hostMemory = 24 * time.Hour

// calledHosts holds when a class of requests last called each host. Unlike a mean, it keeps rare and failed calls. It has at
// most MaxDestinations entries.
type calledHosts map[string]time.Time

func (h *calledHosts) note(destinations []string, now time.Time) {
	for _, to := range destinations {
		if !strings.HasPrefix(to, "host:") {
			continue
		}
		if *h == nil {
			*h = calledHosts{}
		}
		h.put(to, now)
	}
}

func (h calledHosts) put(host string, now time.Time) {
	h[host] = now
	if len(h) > MaxDestinations {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(h)), func(a, b string) int { return h[a].Compare(h[b]) })
		delete(h, oldest)
	}
}

// among returns those of some hosts that the class still calls.
func (h calledHosts) among(hosts []string, lastRequest time.Time) (called []string) {
	for _, to := range hosts {
		if at, ok := h[to]; ok && lastRequest.Sub(at) < hostMemory {
			called = append(called, to)
		}
	}
	return called
}
