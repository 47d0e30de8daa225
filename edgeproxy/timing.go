package edgeproxy

import (
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/sfv"
)

// headerServerTiming is the W3C Server Timing header, which browser developer tools display.
const headerServerTiming = "Server-Timing"

// serverTiming breaks down the time until the response header. It is sent only at the full receipt level, because
// it could reveal how a function works.
type serverTiming struct {
	attemptStart time.Time     // start of the final attempt; zero if there was none
	workerTime   time.Duration // time on the worker until the response header; 0 if unknown
}

// formatServerTiming returns the Server-Timing value for the response, or "" to omit it.
func (v *requestState) formatServerTiming() string {
	if v.receiptLevel != ReceiptFull {
		return ""
	}
	now := time.Now()
	entry, run := now.Sub(v.startedAt), v.timing.workerTime
	if !v.timing.attemptStart.IsZero() {
		entry = v.timing.attemptStart.Sub(v.startedAt)
		if v.runLocation == ranLocally {
			run = now.Sub(v.timing.attemptStart)
		}
	}
	b := sfv.AppendMillis(append(make([]byte, 0, 64), "entry;dur="...), entry)
	if v.runLocation == ranOnPeer {
		b = sfv.AppendMillis(append(b, ", hop;dur="...), v.receipt.Hop)
	}
	if run > 0 {
		b = append(append(append(b, ", run;desc="...), v.receipt.Start...), ";dur="...)
		b = sfv.AppendMillis(b, run)
	}
	return string(b)
}

// readRunTimeHeader reads the worker's processing time from its response header.
func (v *requestState) readRunTimeHeader(h http.Header) {
	if us, err := strconv.ParseUint(h.Get(headerHopRunTime), 10, 40); err == nil {
		v.timing.workerTime = time.Duration(us) * time.Microsecond
	}
}
