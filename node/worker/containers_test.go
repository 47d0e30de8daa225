package worker

import (
	"errors"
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

func TestFailedDownloadOfUnplannedContainerIsNotReported(t *testing.T) {
	s := newSingle(t)
	p := s.pack("box", []byte("\x00asm\x01\x00\x00\x00"), perigee.Policy{Pin: []string{"syd"}})
	p.Manifest.Container = &perigee.Container{Image: "oci:base"}
	rev := s.declare(p)
	s.rep.backoffs[rev.ID] = retryBackoff{err: errors.New("no answer")}
	if got := s.rep.ContainerFailures(); len(got) > 0 {
		t.Errorf("a node without the bundle reports %v", got)
	}
	if err := s.store.Put(t.Context(), rev.Bundle, p.Archive.Size, p.Archive.Open()); err != nil {
		t.Fatal(err)
	}
	if got := s.rep.ContainerFailures(); len(got) != 1 {
		t.Errorf("a node with the bundle reports %v, want one failure", got)
	}
}
