package project

import (
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
)

// signalMode says what request.signal does when the client leaves. It is Config.requestSignal in js/platform/config.ts.
type signalMode string

const (
	signalOff       signalMode = ""
	signalEvents    signalMode = "events"    // it aborts, but no call that has it does
	signalExplicit  signalMode = "explicit"  // it also aborts the calls that are given it as an option
	signalInherited signalMode = "inherited" // it also aborts the calls that forward the request
)

func (p *Project) signalMode() signalMode {
	if p.wranglerSignal != nil {
		return *p.wranglerSignal
	}
	return signalExplicit
}

func wranglerSignalMode(c *wrangler.Config, ignore []string) signalMode {
	switch {
	case !c.HasUnlessIgnored(wrangler.RequestSignal, ignore):
		return signalOff
	case c.HasUnlessIgnored(wrangler.SignalPassthrough, ignore):
		return signalInherited
	}
	return signalEvents
}

// v8Compatibility returns workerd's date and flags. workerd has no flag for signalExplicit, which js/v8/client-signal.ts
// builds on signalEvents.
func (p *Project) v8Compatibility() *source.Compatibility {
	c := p.workerdCompatibility
	if p.signalMode() == signalExplicit {
		c = source.Compatibility{Flags: []string{"enable_request_signal"}}
	}

	c.LimitsTimers = p.platform.HasWranglerConfig && !p.Manifest.Wrangler.LateCalls
	return &c
}
