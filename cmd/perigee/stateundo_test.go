package main

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestRestrictedDataGetsNoDefaultUndoFile(t *testing.T) {
	primary := t.TempDir()
	t.Setenv(homeEnvVar, primary)
	fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{}}
	if path, err := defaultUndoPath(fn, "", "carts", time.Now()); !strings.HasPrefix(path, primary) || err != nil {
		t.Errorf("without rules: %q, %v", path, err)
	}
	for _, fn.Placement = range []*perigee.Policy{{Residency: []string{"eu"}}, {Pin: []string{"fra"}}, {Forbid: []string{"us"}}} {
		if path, err := defaultUndoPath(fn, "", "carts", time.Now()); path != "" || err != nil {
			t.Errorf("with %+v: %q, %v", fn.Placement, path, err)
		}
	}
}
