package edgeproxy

import (
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/sfv"
)

// headerTiming is the W3C Server Timing header, which browser developer tools display.
const headerTiming = "Server-Timing"

// timing breaks down the time until the response header. It is sent only at the full receipt level, because it could
// reveal how a function works.
type timing struct {
	handed time.Time     // start of the final attempt; zero if there was none
	run    time.Duration // time on the worker until the response header; 0 if unknown
}

// formatTiming returns the Server-Timing value for the response, or "" to omit it.
func (v *requestState) formatTiming() string {
	if v.level != ReceiptFull {
		return ""
	}
	now := time.Now()
	entry, run := now.Sub(v.began), v.timing.run
	if !v.timing.handed.IsZero() {
		entry = v.timing.handed.Sub(v.began)
		if v.where == ranHere {
			run = now.Sub(v.timing.handed)
		}
	}
	b := sfv.AppendMillis(append(make([]byte, 0, 64), "entry;dur="...), entry)
	if v.where == ranHop {
		b = sfv.AppendMillis(append(b, ", hop;dur="...), v.receipt.Hop)
	}
	if run > 0 {
		b = append(append(append(b, ", run;desc="...), v.receipt.Start...), ";dur="...)
		b = sfv.AppendMillis(b, run)
	}
	return string(b)
}

// readRun reads the worker's processing time from its response header.
func (v *requestState) readRun(h http.Header) {
	if us, err := strconv.ParseUint(h.Get(hopRun), 10, 40); err == nil {
		v.timing.run = time.Duration(us) * time.Microsecond
	}
}
