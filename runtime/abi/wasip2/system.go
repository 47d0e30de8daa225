package wasip2

import (
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tetratelabs/wazero/sys"
)

var environmentFunctions = []function{
	{"get-environment", "i:", func(c *Call, p []uint64) { c.putPairs(p[0], c.env()) }},
	{"get-arguments", "i:", func(c *Call, p []uint64) { c.putArray(p[0], 0, 8, 4) }},
	{"initial-cwd", "i:", none},
}

// env returns the environment, sorted.
func (c *Call) env() [][2]string {
	pairs := make([][2]string, 0, len(c.config.Env))
	for _, name := range slices.Sorted(maps.Keys(c.config.Env)) {
		pairs = append(pairs, [2]string{name, c.config.Env[name]})
	}
	return pairs
}

var configFunctions = []function{
	{"get", "iii:", func(c *Call, p []uint64) {
		v, ok := c.config.Env[c.text(p[0], p[1])]
		c.put8(p[2], 0)
		if c.put8(p[2]+4, 0); ok {
			c.put8(p[2]+4, 1)
			putList(c, p[2]+8, v)
		}
	}},
	{"get-all", "i:", func(c *Call, p []uint64) {
		c.put8(p[0], 0)
		c.putPairs(p[0]+4, c.env())
	}},
}

// exitFunctions unwind the guest. The module is not closed, so that its instance can be restored.
var exitFunctions = []function{
	{"exit", "i:", func(_ *Call, p []uint64) { panic(sys.NewExitError(uint32(p[0]))) }},
	{"exit-with-code", "i:", func(_ *Call, p []uint64) { panic(sys.NewExitError(uint32(p[0]))) }},
}

// logLine (level, context, message).
func logLine(c *Call, p []uint64) {
	level := []slog.Level{slog.LevelDebug - 4, slog.LevelDebug, slog.LevelInfo, slog.LevelWarn, slog.LevelError, slog.LevelError}
	if p[0] >= uint64(len(level)) {
		c.Trap("the log level %d is unknown", p[0])
	}
	text := c.Read(c.mod, uint32(p[3]), uint32(p[4]))
	if about := c.text(p[1], p[2]); about != "" {
		text = append([]byte(about+": "), text...)
	}
	c.Log.Line(level[p[0]], text)
}

// epoch is the origin of the monotonic clock. It is process-wide, so that time never goes backwards for a guest
// restored from an image.
var epoch = time.Now().Add(-time.Second)

var monotonicFunctions = []function{
	{"now", ":I", func(_ *Call, p []uint64) { p[0] = uint64(time.Since(epoch)) }},
	{"resolution", ":I", func(_ *Call, p []uint64) { p[0] = 1 }},
	{"subscribe-instant", "I:i", func(c *Call, p []uint64) { p[0] = c.timer(time.Until(epoch.Add(duration(p[0])))) }},
	{"subscribe-duration", "I:i", func(c *Call, p []uint64) { p[0] = c.timer(duration(p[0])) }},
}

func duration(ns uint64) time.Duration { return time.Duration(min(ns, math.MaxInt64)) }

// timer returns the handle of a pollable that becomes ready after d.
func (c *Call) timer(d time.Duration) uint64 {
	if p := c.hostEvent(); p != nil {
		return c.put(p)
	}
	at := time.Now().Add(d)
	return c.put(pollable(func() event { return event{at: at} }))
}

var wallFunctions = []function{
	{"now", "i:", func(c *Call, p []uint64) {
		c.Draws.Time()
		c.putTime(p[0], time.Now())
	}},
	{"resolution", "i:", func(c *Call, p []uint64) { c.putTime(p[0], time.Unix(0, 1)) }},
}

func (c *Call) putTime(p uint64, t time.Time) {
	c.put64(p, uint64(max(t.Unix(), 0)))
	c.put32(p+8, uint64(t.Nanosecond()))
}

// randomFunctions implements both the secure and the insecure interface with crypto/rand.
func randomFunctions(bytes, number string) []function {
	return []function{
		{bytes, "Ii:", func(c *Call, p []uint64) {
			if p[0] > maxRandom {
				c.Trap("requested %d random bytes; the limit per call is %d", p[0], maxRandom)
			}
			b := make([]byte, p[0])
			_, _ = rand.Read(b) // it never fails
			c.noteRandom()
			c.Pay(len(b))
			putList(c, p[1], b)
		}},
		{number, ":I", func(c *Call, p []uint64) {
			c.noteRandom()
			p[0] = random()
		}},
	}
}

const maxRandom = 16 << 20

func random() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:])
	return binary.NativeEndian.Uint64(b[:])
}

func insecureSeed(c *Call, p []uint64) {
	c.put64(p[0], random())
	c.put64(p[0]+8, random())
}

func noUDP(c *Call, p []uint64) { c.putResourceError(p[1], notSupported) }

// putResourceError writes an error for a function that would return a resource.
func (c *Call) putResourceError(p uint64, code byte) {
	c.put8(p, 1)
	c.put8(p+4, code)
}
