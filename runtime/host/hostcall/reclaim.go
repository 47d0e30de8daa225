package hostcall

import (
	"maps"
	"slices"
	"time"
)

// markUsed records the use of a resident instance's compression stream.
func (s *Session) markUsed(handle int) {
	if s.host.OnOpen == nil {
		return
	}
	if _, ok := s.resources[handle].(codec); !ok {
		return
	}

	if s.codecUsedAt == nil {
		s.codecUsedAt = map[int]time.Time{}
	}
	s.codecUsedAt[handle] = time.Now()
}

// closeAbandonedCodecs makes room for another compression stream. JavaScript leaves an unfinished one to the garbage
// collector, which does not tell the host. A later use of a closed stream fails.
func (s *Session) closeAbandonedCodecs() {
	for len(s.codecUsedAt) > 0 && s.usesMoreThan(0.5) {
		// Reserved memory never returns to the guest's heap, so this must not wait until all of it is taken.
		abandonedAfter := time.Minute
		if s.usesMoreThan(0.75) {
			abandonedAfter = 5 * time.Second
		}

		oldest := slices.MinFunc(slices.Collect(maps.Keys(s.codecUsedAt)), func(a, b int) int {
			return s.codecUsedAt[a].Compare(s.codecUsedAt[b])
		})
		if time.Since(s.codecUsedAt[oldest]) < abandonedAfter {
			return
		}
		s.closeHandle(oldest)
		s.host.Warn("closed an unused compression stream to make room for a new one: end or cancel each stream")
	}
}

// usesMoreThan reports whether the session exceeds a share of its handles or of the guest's memory.
func (s *Session) usesMoreThan(share float64) bool {
	return float64(len(s.resources)) > share*float64(s.maxOpen()) || float64(s.reservedBytes) > share*float64(s.host.MemoryLimit)
}
