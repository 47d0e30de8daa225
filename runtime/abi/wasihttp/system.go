package wasihttp

import (
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee/internal/manifest/spin"
)

var environmentFunctions = []hostFunction{
	{"get-environment", "i:", func(c *Call, p []uint64) { c.putPairs(p[0], c.sortedEnv()) }},
	{"get-arguments", "i:", func(c *Call, p []uint64) { c.putArray(p[0], 0, 8, 4) }},
	{"initial-cwd", "i:", returnNoneOrOK},
}

// sortedEnv returns the environment, sorted.
func (c *Call) sortedEnv() [][2]string {
	pairs := make([][2]string, 0, len(c.config.Env))
	for _, name := range slices.Sorted(maps.Keys(c.config.Env)) {
		if !spin.Env(c.config.Env).Hides(name) {
			pairs = append(pairs, [2]string{name, c.config.Env[name]})
		}
	}
	return pairs
}

var configFunctions = []hostFunction{
	{"get", "iii:", func(c *Call, p []uint64) {
		v, ok := c.configValue(c.readString(p[0], p[1]))
		c.putUint8(p[2], 0)
		c.putUint8(p[2]+4, 0)
		if ok {
			c.putUint8(p[2]+4, 1)
			putList(c, p[2]+8, v)
		}
	}},
	{"get-all", "i:", func(c *Call, p []uint64) {
		c.putUint8(p[0], 0)
		c.putPairs(p[0]+4, c.configValues())
	}},
}

// configValue returns a value of wasi:config: a variable in a Spin application, and otherwise an environment variable.
func (c *Call) configValue(name string) (value string, ok bool) {
	if env := spin.Env(c.config.Env); env.IsApp() {
		value, err := env.Variable(name)
		return value, err == nil
	}
	value, ok = c.config.Env[name]
	return value, ok
}

func (c *Call) configValues() (pairs [][2]string) {
	env := spin.Env(c.config.Env)
	if !env.IsApp() {
		return c.sortedEnv()
	}

	for _, name := range env.VariableNames() {
		if value, ok := c.configValue(name); ok {
			pairs = append(pairs, [2]string{name, value})
		}
	}
	return pairs
}

// exitFunctions unwind the guest. The module is not closed, so that its instance can be restored.
var exitFunctions = []hostFunction{
	{"exit", "i:", func(_ *Call, p []uint64) { panic(sys.NewExitError(uint32(p[0]))) }},
	{"exit-with-code", "i:", func(_ *Call, p []uint64) { panic(sys.NewExitError(uint32(p[0]))) }},
}

// logLine implements wasi:logging's log(level, context, message).
func logLine(c *Call, p []uint64) {
	level := []slog.Level{slog.LevelDebug - 4, slog.LevelDebug, slog.LevelInfo, slog.LevelWarn, slog.LevelError, slog.LevelError}
	if p[0] >= uint64(len(level)) {
		c.Trap("the log level %d is unknown", p[0])
	}
	text := c.Read(c.mod, uint32(p[3]), uint32(p[4]))
	if about := c.readString(p[1], p[2]); about != "" {
		text = append([]byte(about+": "), text...)
	}
	c.Log.Line(level[p[0]], text)
}

// monotonicEpoch is the origin of the monotonic clock. It is process-wide, so that time never goes backwards for a guest
// restored from a memory snapshot.
var monotonicEpoch = time.Now().Add(-time.Second)

var monotonicClockFunctions = []hostFunction{
	{"now", ":I", func(c *Call, p []uint64) {
		c.clockReads++
		if c.config.OnClockRead != nil {
			c.config.OnClockRead()
		}
		p[0] = uint64(time.Since(monotonicEpoch))
	}},
	{"resolution", ":I", func(_ *Call, p []uint64) { p[0] = 1 }},
	{"subscribe-instant", "I:i", func(c *Call, p []uint64) {
		p[0] = c.newTimerPollable(time.Until(monotonicEpoch.Add(durationFromNanos(p[0]))))
	}},
	{"subscribe-duration", "I:i", func(c *Call, p []uint64) { p[0] = c.newTimerPollable(durationFromNanos(p[0])) }},
}

// MonotonicReads returns how often the guest has read the monotonic clock.
func (c *Call) MonotonicReads() int { return c.clockReads }

func durationFromNanos(ns uint64) time.Duration { return time.Duration(min(ns, math.MaxInt64)) }

// newTimerPollable returns the handle of a pollable that becomes ready after d.
func (c *Call) newTimerPollable(d time.Duration) uint64 {
	if p := c.takeHostEvent(); p != nil {
		return c.addResource(p)
	}
	if d <= 0 { // it only yields to the event loop
		return c.addResource(pollable(func() pollEvent { return pollEvent{} }))
	}
	at := time.Now().Add(d)
	return c.addResource(pollable(func() pollEvent { return pollEvent{deadline: at} }))
}

var wallClockFunctions = []hostFunction{
	{"now", "i:", func(c *Call, p []uint64) {
		c.Draws.Time()
		c.putTime(p[0], time.Now())
	}},
	{"resolution", "i:", func(c *Call, p []uint64) { c.putTime(p[0], time.Unix(0, 1)) }},
}

func (c *Call) putTime(p uint64, t time.Time) {
	c.putUint64(p, uint64(max(t.Unix(), 0)))
	c.putUint32(p+8, uint64(t.Nanosecond()))
}

// randomFunctions implements both the secure and the insecure interface with crypto/rand.
func randomFunctions(bytes, number string) []hostFunction {
	return []hostFunction{
		{bytes, "Ii:", func(c *Call, p []uint64) {
			if p[0] > maxRandomBytes {
				c.Trap("requested %d random bytes; the limit per call is %d", p[0], maxRandomBytes)
			}
			b := make([]byte, p[0])
			_, _ = rand.Read(b) // it never fails
			c.recordSecureDraw()
			c.Pay(len(b))
			putList(c, p[1], b)
		}},
		{number, ":I", func(c *Call, p []uint64) {
			c.recordRandomUse()
			p[0] = randomUint64()
		}},
	}
}

const maxRandomBytes = 16 << 20

func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:])
	return binary.NativeEndian.Uint64(b[:])
}

func insecureSeed(c *Call, p []uint64) {
	c.putUint64(p[0], randomUint64())
	c.putUint64(p[0]+8, randomUint64())
}

func rejectUDPSocket(c *Call, p []uint64) { c.putResourceError(p[1], socketErrNotSupported) }

// putResourceError writes an error for a function that would return a resource.
func (c *Call) putResourceError(p uint64, code byte) {
	c.putUint8(p, 1)
	c.putUint8(p+4, code)
}
