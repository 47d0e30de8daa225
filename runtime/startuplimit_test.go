package runtime

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestDefaultTimeoutDoesNotShortenTheStartup(t *testing.T) {
	for _, tt := range []struct {
		name            string
		timeout         time.Duration
		patient         bool
		program, module time.Duration
	}{
		{"default", time.Duration(perigee.DefaultTimeout), true, time.Minute, 5 * time.Second},
		{"none", 0, false, time.Minute, 5 * time.Second},
		{"long", time.Hour, false, time.Minute, 5 * time.Second},
		{"chosen, equal to the default", time.Duration(perigee.DefaultTimeout), false, 30 * time.Second, 5 * time.Second},
		{"short", time.Second, false, time.Second, time.Second},
		{"short and patient", time.Second, true, time.Second, time.Second},
	} {
		rev := &revision{timeout: tt.timeout, spec: Spec{Patient: tt.patient}}
		if got := rev.startupLimit(); got != tt.module {
			t.Errorf("%s: a module may use %v, want %v", tt.name, got, tt.module)
		}
		rev.program = new(Program)
		if got := rev.startupLimit(); got != tt.program {
			t.Errorf("%s: a program may use %v, want %v", tt.name, got, tt.program)
		}
	}
}
