package deploy

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func TestNewManifestKeysWaitOnlyForRunningNodesOfThePreviousRelease(t *testing.T) {
	v := &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	add := func(id perigee.NodeID, state perigee.NodeState, level uint32) {
		v.Observed.Nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, State: state, Row: perigee.Row{Manifests: level}}
	}
	const previous = uint32(feature.Base)
	add("new", perigee.NodeAlive, feature.Level)
	add("stopped", perigee.NodeDead, previous)
	add("joining", perigee.NodeAlive, 0)
	add("unsupported", perigee.NodeAlive, previous-1)

	newest := &perigee.Manifest{Compatibility: manifest.CurrentCompatibility, FeatureLevel: feature.Level}
	if err := checkManifestKeysSupported(newest, v); err != nil {
		t.Errorf("all working nodes are upgraded: %v", err)
	}

	add("old-1", perigee.NodeAlive, previous)
	add("old-2", perigee.NodeSuspect, previous)
	if err := checkManifestKeysSupported(newest, v); err == nil || !strings.Contains(err.Error(), "on old-1, old-2") {
		t.Errorf("beside the previous release: %v", err)
	}
	if err := checkManifestKeysSupported(&perigee.Manifest{Compatibility: manifest.CurrentCompatibility, FeatureLevel: previous}, v); err != nil {
		t.Errorf("without new keys: %v", err)
	}
}
