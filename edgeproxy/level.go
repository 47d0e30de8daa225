package edgeproxy

import (
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// checkLevel refuses a function that needs a later release. The gateway cannot even forward its requests, because the
// manifest may have a restriction that only a gateway enforces.
func (p *Proxy) checkLevel(view *perigee.View, fn *perigee.Function) *errorResponse {
	if !p.needsLaterRelease(view, fn) {
		return nil
	}
	return &errorResponse{
		status:     http.StatusServiceUnavailable,
		causeLabel: "release",
		retryAfter: time.Second,
		message:    fmt.Sprintf("The function %q needs a later release of Perigee than this node runs.", fn.Name),
		remedy:     "Upgrade the node, or send the request through another one.",
	}
}

// needsLaterRelease is like feature.TooNew, but also counts a replaced revision for as long as it serves on any node. Its
// password applies for that long.
func (p *Proxy) needsLaterRelease(view *perigee.View, fn *perigee.Function) bool {
	if feature.TooNew(fn) {
		return true
	}

	for _, kept := range fn.Kept {
		if kept.Manifest.FeatureLevel <= feature.Level {
			continue
		}
		rollout := p.rollout(view, fn)
		for _, peer := range view.Observed.Nodes {
			if feature.TooNew(rollout.On(fn, peer)) {
				return true
			}
		}
	}
	return false
}
