package edgeproxy

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// appendTotals appends the time and the number of calls of each kind of part. The destinations share one attribute,
// because trace stores index every key.
func appendTotals(attrs []slog.Attr, parts []timeline.Part) []slog.Attr {
	var totals []timeline.Part
	for _, p := range parts {
		i := slices.IndexFunc(totals, func(total timeline.Part) bool { return total.Kind == p.Kind })
		if i < 0 {
			totals = append(totals, p)
			continue
		}
		totals[i].Duration += p.Duration
		totals[i].Calls += p.Calls
	}

	for _, total := range totals {
		attrs = append(attrs, slog.Int64("perigee.time_us."+total.Kind.String(), total.Duration.Microseconds()))
		if total.Calls > 0 {
			attrs = append(attrs, slog.Int("perigee.calls."+total.Kind.String(), total.Calls))
		}
	}
	return append(attrs, slog.String("perigee.timing", timeline.Encode(parts)))
}

// failureKind names an error for a span. Its message may quote the guest or the request, so it is not exported.
func (v *requestState) failureKind(err error) string {
	if hop, ok := errors.AsType[*perigee.HopError](err); ok {
		return string(hop.Code)
	}
	return cmp.Or(errorResponseFor(err, v.fn).causeLabel, "error")
}

// serverErrorKind names the cause of a 5xx response, or returns "" if the function has chosen that status.
func (v *requestState) serverErrorKind() string {
	switch {
	case v.exception != "":
		return "exception"
	case v.sentError != nil:
		return cmp.Or(v.sentError.causeLabel, "error")
	case v.err != nil:
		return v.failureKind(v.err)
	}
	return ""
}
