package wasip2

import "github.com/perigee-edge/perigee/internal/hostcall"

// Startup holds the properties that a JavaScript program reported during initialization.
type Startup struct {
	Lingers        bool // the program may have background work after a response
	RandomTopLevel bool // the program's top-level code generated random values
	RandomWarmUp   bool // the program's warm-up request generated random values
}

// Startup returns the startup properties that the program has reported so far.
func (c *Call) Startup() Startup { return c.startup }

// declareBackgroundWork implements start.lingers(). It declares that the program may keep working after a response.
// Only such programs need an extra goroutine per request.
func declareBackgroundWork(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.Lingers = true
	return nil, nil
}

// endStartPhase implements start.phase(name), which attributes the random values drawn since the previous call to the
// phase that has just ended. It returns whether the program may serve its warm-up request.
func endStartPhase(c *Call, call *hostcall.Call) (any, error) {
	switch call.String(0) {
	case "top-level":
		c.startup.RandomTopLevel = c.usedRandom
	case "warm-up":
		c.startup.RandomWarmUp = c.usedRandom
	}
	c.usedRandom = false
	return !c.config.SkipWarmUp, nil
}

func (c *Call) recordRandomUse() {
	c.Draws.Others++
	c.usedRandom = true
}
