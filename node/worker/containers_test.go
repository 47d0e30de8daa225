package worker

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
)

func TestFunctionsVariablesOverrideThoseOfItsImage(t *testing.T) {
	m := &perigee.Manifest{Container: &perigee.Container{}}
	image := bundle.Process{Port: 3000, Env: []string{"MODE=debug", "OPTIONS=a=b", "PORT=80"}}
	got := containerEnv(m, image, map[string]string{"MODE": "production"})
	if want := []string{"MODE=production", "OPTIONS=a=b", "PORT=3000"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
