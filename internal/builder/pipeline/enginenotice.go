package pipeline

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// engineCompileNoticeDelay is how long the start of a language engine may take before the user is told why.
const engineCompileNoticeDelay = 3 * time.Second

// engineCompileAnnounced limits the notice to one per process. A later wait has another cause.
var engineCompileAnnounced atomic.Bool

// AnnounceEngineCompile explains a long wait for a language engine. It does not write to w after stop has returned.
func AnnounceEngineCompile(w io.Writer) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(engineCompileNoticeDelay, func() {
		defer close(done)
		if !engineCompileAnnounced.Swap(true) {
			fmt.Fprintln(w, "compiling the language engine, which happens once on each machine and takes 10 to 25 seconds")
		}
	})
	return func() {
		if !timer.Stop() {
			<-done
		}
	}
}
