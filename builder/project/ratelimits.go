package project

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/runtime/host/guestlimit"
)

// applyManifestRateLimits adds a binding for each table [ratelimit.NAME].
func (p *Project) applyManifestRateLimits() error {
	m := p.Manifest
	if len(m.RateLimits) == 0 {
		return nil
	}
	if m.Source == "" || source.IsPython(m.Source) {
		return strict.Problems{{Key: "ratelimit", Text: "only JavaScript and TypeScript have this binding: use [limits.rate] for the whole function, or count in a database"}}
	}

	var problems strict.Problems
	for _, name := range slices.Sorted(maps.Keys(m.RateLimits)) {
		key, l := "ratelimit."+name, m.RateLimits[name]
		variable := strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		period := cmp.Or(time.Duration(l.Per), time.Second)

		switch err := perigee.CheckLabel(name); {
		case err != nil:
			problems.Add(key, "%v", err)
		case l.Key != "" || l.Burst != 0:
			problems.Add(key, "a binding has only requests and per: remove key and burst, and pass the key to limit()")
		case period%time.Second != 0 || guestlimit.Check(l.Requests, int(period/time.Second)) != nil:
			problems.Add(key, `invalid rate of %d requests per %v: use 1 to 1000000000 requests, and whole seconds from "1s" to "1m"`, l.Requests, period)
		case p.hasVariable(variable) || p.bindingByName(variable).Name != "":
			problems.Add(key, "env.%s is already defined: choose another name", variable)
		default:
			p.bindRateLimit(variable, name, l.Requests, int(period/time.Second))
		}
	}
	return problems.Err()
}

func (p *Project) bindRateLimit(name, namespace string, limit, seconds int) {
	address := fmt.Sprintf("http://%s/?namespace=%s&limit=%d&period=%d", guestlimit.Host, url.QueryEscape(namespace), limit, seconds)
	p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: name, Type: bindRateLimit, Resource: address})

	// Each node counts separately, so a client that can choose its region would have several quotas.
	if !p.isWritten("steer") {
		p.Manifest.Steer = "off"
	}
}

func (p *Project) applyWranglerRateLimits(c *wrangler.Config) error {
	for _, l := range c.RateLimits {
		if slices.Contains(p.Manifest.Wrangler.Ignore, l.Name) {
			p.warn("the rate limit %s is off, although Perigee supports it: remove it from wrangler.ignore in perigee.toml", l.Name)
			continue
		}
		if l.Namespace == nil {
			return fmt.Errorf("ratelimits: the binding %s has no namespace_id: set it to a number of your choice", l.Name)
		}
		if err := guestlimit.Check(l.Simple.Limit, l.Simple.Period); err != nil {
			return fmt.Errorf("ratelimits: the binding %s: simple: %w", l.Name, err)
		}
		p.bindRateLimit(l.Name, fmt.Sprint(l.Namespace), l.Simple.Limit, l.Simple.Period)
	}
	return nil
}
