package routeprofile

import (
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// LogsCalls reports whether workers record which functions the pages of fn call. A near setting does not turn that off.
func LogsCalls(fn *perigee.Function) bool { return manifest.UsesOthers(&fn.Live.Manifest) }

// HasProfile reports whether a function has a collector.
func HasProfile(fn *perigee.Function) bool { return Measures(fn) || LogsCalls(fn) }

// RecordCalls adds to the entry of a page that ran on this node.
func (s *Service) RecordCalls(name string, page uint64, calls routestats.PageCalls) {
	f := s.use(name)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls.Add(page, calls)
}

// CallFree implements edgeproxy.Config.CallFree.
func (s *Service) CallFree(fn *perigee.Function, r *http.Request) bool {
	if !LogsCalls(fn) {
		return false
	}
	p := s.use(fn.Name).current.Load().profile
	if p == nil || len(p.CallFreePages) == 0 {
		return false
	}
	_, found := slices.BinarySearch(p.CallFreePages, routestats.PageOf(fn.Live.ID, r))
	return found
}
