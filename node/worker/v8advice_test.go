package worker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime"
)

func TestTimeoutNamesV8OnlyIfItWouldHelp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			name     string
			manifest perigee.Manifest
			mostly   timeline.Kind
			want     bool
		}{
			{"computing", perigee.Manifest{Source: "a.js"}, timeline.Compute, true},
			{"a slow query", perigee.Manifest{Source: "a.js"}, timeline.SQL, false},
			{"a slow client", perigee.Manifest{Source: "a.js"}, timeline.Transfer, false},
			{"Python", perigee.Manifest{Source: "a.py"}, timeline.Compute, false},
			{"Express", perigee.Manifest{Source: "a.js", WasmOnly: true}, timeline.Compute, false},
			{"on V8", perigee.Manifest{Source: "a.js", Runtime: "v8"}, timeline.Compute, false},
		} {
			spent := timeline.New(time.Now())
			spent.Enter(timeline.Compute)
			time.Sleep(time.Second)
			spent.Enter(tt.mostly)
			time.Sleep(29 * time.Second)

			err := withV8Advice(&runtime.GuestError{Kind: runtime.GuestDeadline}, &tt.manifest, spent)
			if strings.Contains(err.Error(), `runtime = "v8"`) != tt.want {
				t.Errorf("%s: %v", tt.name, err)
			}
		}
	})
}
