package diagnosis

import (
	"errors"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestBrokenWorkerdIsAWarningOnlyIfAFunctionNeedsIt(t *testing.T) {
	for runtime, want := range map[string]admin.Severity{"": admin.SeverityInfo, "v8": admin.SeverityWarning} {
		fn := &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{Runtime: runtime}}}
		var s Snapshot
		s.View = &perigee.View{Desired: &perigee.Desired{Functions: map[string]*perigee.Function{"shop": fn}}}
		s.WorkerdError = errors.New("it needs glibc 2.35")

		got := s.containerWarnings()
		if len(got) != 1 || got[0].Severity != want || !strings.Contains(got[0].Message, "glibc") {
			t.Errorf("runtime %q: %+v", runtime, got)
		}
	}
}
