package project

import (
	"fmt"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee/internal/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/host/guestlimit"
)

func (p *Project) applyWranglerRateLimits(c *wrangler.Config) error {
	m, limited := p.Manifest, false
	for _, l := range c.RateLimits {
		if slices.Contains(m.Wrangler.Ignore, l.Name) {
			p.warn("the rate limit %s is off, although Perigee supports it: remove it from wrangler.ignore in perigee.toml", l.Name)
			continue
		}
		if l.Namespace == nil {
			return fmt.Errorf("ratelimits: the binding %s has no namespace_id: set it to a number of your choice", l.Name)
		}
		if err := guestlimit.Check(l.Simple.Limit, l.Simple.Period); err != nil {
			return fmt.Errorf("ratelimits: the binding %s: simple: %w", l.Name, err)
		}
		address := fmt.Sprintf("http://%s/?namespace=%s&limit=%d&period=%d", guestlimit.Host, url.QueryEscape(fmt.Sprint(l.Namespace)), l.Simple.Limit, l.Simple.Period)
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: l.Name, Type: bindRateLimit, Resource: address})
		m.FeatureLevel = max(m.FeatureLevel, uint32(feature.RateLimitBindings))
		limited = true
	}

	if limited && !p.choosesSteer {
		p.warn(`each node counts rate limits separately, and a client can get another quota by asking for a region with perigee-prefer: ` +
			`set steer = "off" in perigee.toml to prevent that, or steer = "prefer" to hide this warning`)
	}
	return nil
}

// IsolationNotice tells the author of a Worker or a Nitro server that memory does not last, as it does elsewhere. It returns "" for
// other projects, and if the manifest has made the choice.
func (p *Project) IsolationNotice() string {
	expectsMemory := p.platform.HasWranglerConfig || p.runsNitroServer()
	if !expectsMemory || p.entryFile == "" || p.choosesIsolation || p.Manifest.RunsOnV8() {
		return ""
	}
	return "memory is reset after each request, so rate limits and caches in memory do nothing: see `perigee help manifest isolation`"
}
