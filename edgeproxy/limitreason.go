package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// Limits that can abort or reject a request. They are the values of the limit key in receipts; see docs/reference/limits.md.
const (
	LimitTimeout     = "timeout"     // limits.timeout
	LimitFuel        = "fuel"        // limits.fuel
	LimitMemory      = "memory"      // limits.memory
	LimitDepth       = "depth"       // call stack depth of a guest
	LimitResponse    = "response"    // the node's limits on response and header size
	LimitConcurrency = "concurrency" // limits.concurrency
	LimitNodeMemory  = "node-memory" // the node's memory for all guests together
	LimitRate        = "rate"        // limits.rate

	LimitNodeProcessor = "node-processor" // the node's adaptive limit on guests using the CPU concurrently
	LimitNodeBuffers   = "node-buffers"   // the node's memory for large results and arguments of storage calls
)

func allLimitNames() []string {
	return []string{LimitTimeout, LimitFuel, LimitMemory, LimitDepth, LimitResponse, LimitConcurrency, LimitNodeMemory, LimitRate, LimitNodeProcessor, LimitNodeBuffers}
}

// exceededLimit returns the limit that made a request fail, or "". busy is the last rejection by an overloaded
// node, if any.
func exceededLimit(err error, busy *perigee.HopError) string {
	var (
		guest   *GuestError
		hop     *perigee.HopError
		refusal *placementRefusalError
	)
	switch {
	case errors.As(err, &guest):
		switch guest.Kind {
		case FaultDeadline:
			return LimitTimeout
		case FaultFuel:
			return LimitFuel
		case FaultMemory:
			return cmp.Or(guest.Limit, LimitMemory)
		case FaultTooLarge:
			return LimitResponse
		}
		return guest.Limit
	case errors.As(err, &refusal):
		if refusal.Cause == placement.CauseAllTried && busy != nil {
			return limitCausingOverload(busy)
		}
	case errors.As(err, &hop):
		switch hop.Code {
		case perigee.RefusedOverloaded:
			return limitCausingOverload(hop)
		case perigee.RefusedDeadline:
			return LimitTimeout
		}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return LimitTimeout
	}
	return ""
}

// limitCausingOverload returns the limit that made an overloaded node reject a request. The default is the function's
// concurrency.
func limitCausingOverload(e *perigee.HopError) string {
	if e.Limit == LimitNodeMemory || e.Limit == LimitNodeProcessor {
		return e.Limit
	}
	return LimitConcurrency
}

// saturationRemedy neither blames the function nor names another, because the public can read it.
const saturationRemedy = "Try again in a moment. `perigee status` names the functions that use most of the node."

// addLimitRemedy adds the exceeded limit and a remedy to an error response.
func (pr *errorResponse) addLimitRemedy(limit string, fn *perigee.Function) {
	switch limit {
	case LimitConcurrency:
		pr.message = strings.TrimSuffix(pr.message, ".") + ". The function has reached limits.concurrency."
		pr.remedy = "Try again in a moment. Raise limits.concurrency, or add a node that may run the function."
		if n := fn.Live.Manifest.Limits.Concurrency; n > 0 && pr.responsibleRule == "" {
			pr.responsibleRule = fmt.Sprintf("concurrency = %d", n)
		}
	case LimitNodeMemory:
		pr.message = strings.TrimSuffix(pr.message, ".") + ". The node is short of memory."
		pr.remedy = saturationRemedy
	case LimitNodeProcessor:
		if manifest.SharesInstance(&fn.Live.Manifest) { // more nodes would not help
			pr.remedy = "Try again in a moment. The instance uses one CPU: reduce its work per request, or divide the work among Durable Objects. " +
				"`perigee status` shows whether other functions saturate the node."
			return
		}
		pr.message = strings.TrimSuffix(pr.message, ".") + ". The node is short of CPU time."
		pr.remedy = saturationRemedy
	}
}

// isKnownLimit reports whether this release knows a limit name reported by another node.
func isKnownLimit(s string) bool {
	return slices.Contains(allLimitNames(), s)
}
