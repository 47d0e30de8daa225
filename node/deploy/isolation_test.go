package deploy

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

func TestCommandOfThePreviousReleaseCannotResetALiveServer(t *testing.T) {
	liveWith := func(isolation string) *perigee.Function {
		return &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{Isolation: isolation, ExpectsMemory: new(false)}}}
	}

	for name, tt := range map[string]struct {
		live      *perigee.Function
		next      perigee.Manifest
		isRefused bool
	}{
		"the default of 0.10": {liveWith("server"), perigee.Manifest{Isolation: "request"}, true},
		"a choice":            {liveWith("server"), perigee.Manifest{Isolation: "request", ExpectsMemory: new(false)}, false},
		"a choice in 0.10":    {liveWith("server"), perigee.Manifest{Isolation: "single"}, false},
		"a site":              {liveWith("server"), perigee.Manifest{Isolation: "request", Wasm: bundle.SiteWasm}, false},
		"no server":           {liveWith("request"), perigee.Manifest{Isolation: "request"}, false},
		"a new function":      {nil, perigee.Manifest{Isolation: "request"}, false},
	} {
		if err := checkKeepsServer(tt.live, &tt.next); (err != nil) != tt.isRefused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
