package wasihttp

import (
	"context"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// Startup holds the properties that a program reported during initialization.
type Startup struct {
	Lingers        bool // the program may have background work after a response
	OutlivesClient bool // the program's handlers run on after their client disconnects
	WatchesClient  bool // they do so once they have called http.watch
	RandomWarmUp   bool // the program's warm-up request generated random values
	Resumable      bool // the program can serve several requests without a reset
	NeedsPriming   bool // the program expects Call.Prime before the snapshot
	TakesEvents    bool // the program can run as a resident instance
	Deferred       bool // top-level code has opened a connection, so it may continue in each request
	LeavesTimer    bool // the startup has left a timer that would keep a process running
	RunsCommand    bool // the program runs Config.Command when it gets a request
	UTF8Headers    bool // the program's header values are UTF-8
	TakesWarmPaths bool // the program has asked for Config.WarmPaths

	DiscardedPreload string // why the program has to be started again without its optional startup work
	RandomWarmUpPath string // the first warm-up path that generated random values, if it is known
	PendingWarmUp    string // the path of a warm-up request that has not finished
	PendingModule    string // the source file whose top-level code has not finished, if it is known

	TopLevel TopLevelDraws
	Warnings []string // problems to show to the person who deploys
}

// TopLevelDraws describes the random values that a program's top-level code has drawn.
type TopLevelDraws struct {
	Modules []string // the first source files that were running at a draw; "" stands for unknown ones
	Secure  bool     // some are not from Math.random, with which many packages label their private properties
	Module  string   // the source file that was running at the first of those, if it is known
}

const maxDrawingModules = 8

// Startup returns the startup properties that the program has reported so far.
func (c *Call) Startup() Startup {
	s := c.startup
	// Work that a warm-up request has left in the background may still be running when the snapshot is taken.
	s.RandomWarmUp = s.RandomWarmUp || (c.afterWarmUp && c.usedRandom)
	return s
}

// declareBackgroundWork implements start.lingers(). It declares that the program may keep working after a response.
// Only such programs need an extra goroutine per request.
func declareBackgroundWork(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.Lingers = true
	return nil, nil
}

// endStartPhase implements start.phase(name), which attributes the random values drawn since the previous call to the
// phase that has just ended. It returns whether the program may serve its warm-up request.
func endStartPhase(c *Call, call *hostcall.Call) (any, error) {
	if call.String(0) == "warm-up" {
		c.endWarmUpRequest()
		c.startup.RandomWarmUp = c.usedRandom
	}
	c.usedRandom, c.inTopLevel = false, call.String(0) == "runtime"
	return !c.config.SkipWarmUp, nil
}

// beginModule implements start.module(file), which precedes the top-level code of a file. "" follows the last one.
func beginModule(c *Call, call *hostcall.Call) (any, error) {
	file := call.String(0)
	c.startup.PendingModule = strings.ToValidUTF8(file[:min(len(file), maxStartWarningBytes)], "")
	return nil, nil
}

// deferStartup implements start.deferred(), which says that a part of the top-level code waits for a request.
func deferStartup(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.Deferred = true
	return nil, nil
}

// noteStartupTimer implements start.timer().
func noteStartupTimer(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.LeavesTimer = true
	return nil, nil
}

// Limits for start.warn. A program has at most 16 warm-up paths.
const (
	maxStartWarnings     = 16
	maxStartWarningBytes = 300
)

// addStartWarning implements start.warn(message).
func addStartWarning(c *Call, call *hostcall.Call) (any, error) {
	if message := call.String(0); len(c.startup.Warnings) < maxStartWarnings {
		c.startup.Warnings = append(c.startup.Warnings, strings.ToValidUTF8(message[:min(len(message), maxStartWarningBytes)], ""))
	}
	return nil, nil
}

func (c *Call) recordRandomUse() {
	c.Draws.Others++
	c.usedRandom = true

	draws, module := &c.startup.TopLevel, c.startup.PendingModule
	if c.inTopLevel && len(draws.Modules) < maxDrawingModules && !slices.Contains(draws.Modules, module) {
		draws.Modules = append(draws.Modules, module)
	}
}

// recordSecureDraw records a draw of bytes. Math.random takes a number instead.
func (c *Call) recordSecureDraw() {
	c.recordRandomUse()
	if draws := &c.startup.TopLevel; c.inTopLevel && !draws.Secure {
		draws.Secure, draws.Module = true, c.startup.PendingModule
	}
}

// startSettings implements start.settings(). Deployed programs look at the constant fields before they use these operations.
func startSettings(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.Resumable = true
	return struct {
		Shared  bool     `json:"shared"`
		Command []string `json:"command,omitempty"`
		Watch   bool     `json:"watch"` // the node has start.outlives, http.gone and http.watch
		Stop    bool     `json:"stop"`  // the node has start.watches and http.stop
		Single  bool     `json:"single,omitempty"`
		Server  bool     `json:"server,omitempty"`
		Peek    bool     `json:"peek"`    // the node has http.hasHeader and http.headerFields
		Text    bool     `json:"text"`    // the node has http.headerText, http.getValue, http.takeValue and start.utf8Headers
		Call    bool     `json:"call"`    // the node has http.call, http.reply, http.replyText, http.exchange, http.header, http.firstMessage and http.lastMessage
		Forward bool     `json:"forward"` // the node has http.forward
		Bytes   bool     `json:"bytes"`   // the node has bytes.index, bytes.compare, bytes.toText and bytes.fromText

		Modified int64 `json:"modified,omitempty"` // Config.Modified in Unix milliseconds
	}{c.config.Shared, c.config.Command, true, true, c.config.Single, c.config.Server, true, true, true, true, true, max(0, c.config.Modified.UnixMilli())}, nil
}

// requestPriming implements start.prime(), after which the first fetch event that the program gets is that of Prime.
func requestPriming(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.NeedsPriming = true
	return nil, nil
}

// Prime passes one request without a client to the JavaScript engine, which the program's handler does not see. The
// engine demands a response for its first request only. Real requests are therefore spared building one, and an instance
// can serve any number of them.
func (c *Call) Prime(ctx context.Context) error {
	c.startup, c.inTopLevel, c.afterWarmUp = c.Startup(), false, false // Random values that the engine draws here are not the program's.
	c.jsClientExchange.responded = true
	err := c.callHandler(ctx)
	for i, r := range c.handles {
		switch r.(type) {
		case *incomingRequest, *outgoingResponse: // The engine never drops them.
			c.handles[i] = nil
		}
	}
	return err
}

// countClockReads implements start.clockReads(). The JavaScript engine times each garbage collection, so a burst of
// reads tells a program that one has just run.
func countClockReads(c *Call, _ *hostcall.Call) (any, error) { return c.clockReads, nil }
