package wasip2

import "github.com/perigee-edge/perigee/internal/hostcall"

// Startup is what a JavaScript program reported while it started.
type Startup struct {
	Lingers        bool // it may have background work after a response
	RandomTopLevel bool // its top-level code drew random values
	RandomWarmUp   bool // its warm-up request drew random values
}

// Startup returns what the program has reported so far.
func (c *Call) Startup() Startup { return c.startup }

// declareLinger implements start.lingers(). Only programs that call it pay for a goroutine per request.
func declareLinger(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.Lingers = true
	return nil, nil
}

// endStartPhase implements start.phase(name), which attributes the random values drawn since the previous call to the
// phase that has just ended. It returns whether the program may serve its warm-up request.
func endStartPhase(c *Call, call *hostcall.Call) (any, error) {
	switch call.String(0) {
	case "top-level":
		c.startup.RandomTopLevel = c.drewRandom
	case "warm-up":
		c.startup.RandomWarmUp = c.drewRandom
	}
	c.drewRandom = false
	return !c.config.SkipWarmUp, nil
}

func (c *Call) noteRandom() {
	c.Draws.Others++
	c.drewRandom = true
}
