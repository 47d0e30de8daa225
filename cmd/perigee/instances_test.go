package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestDeploySaysWhetherAnIdleContainerLosesItsFiles(t *testing.T) {
	for protocol, stops := range map[string]bool{"": true, perigee.ProtocolNone: false} {
		got := stopCauses(&perigee.Manifest{Container: &perigee.Container{Protocol: protocol}}, &perigee.Policy{})
		if strings.Contains(got, "after 5m without requests") != stops {
			t.Errorf("protocol %q: %s", protocol, got)
		}
	}
}
