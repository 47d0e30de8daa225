package defaults

import (
	"fmt"

	"github.com/perigee-edge/perigee"
)

// KeepsLateCalls reports whether a Worker on V8 may make calls from the timers that its requests leave behind, even without
// wrangler.late_calls. Only the defaults of 0.9 provide that: release 0.8 canceled such timers.
func KeepsLateCalls(m *perigee.Manifest) bool {
	return PrivateTmp.AppliesTo(m) && !LateCallsRefused.AppliesTo(m)
}

// LateWriteAdvice is the message for a function for which KeepsLateCalls holds, once such a call may have changed data.
func LateWriteAdvice(m *perigee.Manifest) string {
	return fmt.Sprintf("%s has made a call that may change data from a timer whose request had ended, which never happens on Workers: "+
		"clear the timer, or set compatibility = %q in perigee.toml to refuse such calls; if they are intended, set wrangler.late_calls = true",
		m.Name, LateCallsRefused.Release)
}
