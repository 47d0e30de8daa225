package worker

import (
	"runtime"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func TestOwnersURLVariableTakesPrecedence(t *testing.T) {
	v := &perigee.View{Desired: perigee.NewDesired(perigee.Desired{Domain: "fn.test"}), Observed: &perigee.Observed{}}
	rev := &perigee.Revision{Manifest: perigee.Manifest{Name: "shop"}}
	image := &bundle.Bundle{Processes: map[string]bundle.Process{runtime.GOARCH: {Env: []string{"PERIGEE_URL=https://image.test"}}}}
	own := map[string]string{manifest.URLVariable: "https://own.test"}

	for _, c := range []struct {
		env    map[string]string
		bundle *bundle.Bundle
		want   string
	}{
		{nil, &bundle.Bundle{}, "https://shop.fn.test"},
		{own, &bundle.Bundle{}, "https://own.test"},
		{own, image, "https://own.test"},
		{nil, image, ""}, // containerEnv keeps the image's value
	} {
		if got := withNodeVariables(c.env, rev, c.bundle, v)[manifest.URLVariable]; got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
