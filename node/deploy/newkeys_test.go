package deploy

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

func TestDeployWithNewManifestKeysIsRefusedUntilAllNodesAreUpgraded(t *testing.T) {
	peer := func(id perigee.NodeID, state perigee.NodeState, level uint32) *perigee.Peer {
		return &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, State: state, Row: perigee.Row{Manifests: level}}
	}
	v := &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{
		"new": peer("new", perigee.NodeAlive, feature.Level), "old-1": peer("old-1", perigee.NodeAlive, 0), "old-2": peer("old-2", perigee.NodeSuspect, 0),
		"gone": peer("gone", perigee.NodeDead, 0),
	}}}
	for key, m := range map[string]*perigee.Manifest{
		"":                     {Routes: []perigee.Route{{Path: "/docs"}}},
		"fallback":             {Fallback: "index.html"},
		"not_found":            {NotFound: "404.html"},
		"route[].strip_prefix": {Routes: []perigee.Route{{Path: "/docs", StripPrefix: true}}},
	} {
		err := checkManifestKeysSupported(m, v)
		if (err != nil) != (key != "") || (err != nil && !(strings.Contains(err.Error(), "the manifest key "+key+" ") && strings.Contains(err.Error(), "on old-1, old-2:"))) {
			t.Errorf("%q: %v", key, err)
		}
	}
	delete(v.Observed.Nodes, "old-1")
	delete(v.Observed.Nodes, "old-2")
	if err := checkManifestKeysSupported(&perigee.Manifest{Fallback: "index.html"}, v); err != nil {
		t.Errorf("all are upgraded: %v", err)
	}
}

func TestPlacementOverrideWithANewKeyIsRefusedUntilAllNodesAreUpgraded(t *testing.T) {
	peer := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "fra-1"}, State: perigee.NodeAlive}
	v := &perigee.View{Desired: &perigee.Desired{}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{peer.ID: peer}}}
	fn := &perigee.Function{Live: &perigee.Revision{}, Placement: &perigee.Policy{Pin: []string{"fra"}, PinExempt: []string{perigee.ExemptFiles}}}
	for level, refused := range map[uint32]bool{7: true, feature.Level: false} {
		peer.Manifests = level
		err := checkCanServe(v, fn, placement.Plan{Holders: []perigee.NodeID{peer.ID}})
		if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "pin_exempt")) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}

func TestStorageKeysWaitForStoppedNodes(t *testing.T) {
	old := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "old"}, State: perigee.NodeDead, Row: perigee.Row{Manifests: 7}}
	v := &perigee.View{Desired: &perigee.Desired{}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"old": old}}}
	for _, removed := range []bool{false, true} {
		v.Desired.Revoked = map[perigee.NodeID]bool{"old": removed}
		for key, d := range map[string]perigee.Database{"": {}, "stored_as": {StoredAs: "b"}, "history_size": {HistorySize: perigee.MiB}} {
			err := checkManifestKeysSupported(&perigee.Manifest{SQL: map[string]perigee.Database{"a": d}}, v)
			if (err != nil) != (key != "" && !removed) || (err != nil && !strings.Contains(err.Error(), key)) {
				t.Errorf("%q, removed %t: %v", key, removed, err)
			}
		}
	}
}

func TestStoppedNodeOfUnknownReleaseBlocksOnlyTheFirstRename(t *testing.T) {
	fn := &perigee.Function{Live: &perigee.Revision{}}
	v := &perigee.View{
		Desired:  &perigee.Desired{Functions: map[string]*perigee.Function{"shop": fn}},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"down": {State: perigee.NodeDead}}},
	}
	m := &perigee.Manifest{Name: "shop", SQL: map[string]perigee.Database{"a": {StoredAs: "b"}}}
	if checkManifestKeysSupported(m, v) == nil {
		t.Error("the rename was accepted")
	}
	fn.Live.Manifest = *m
	if err := checkManifestKeysSupported(m, v); err != nil {
		t.Errorf("redeploy: %v", err)
	}
}

func TestStoppedNodeOfEarlierReleaseBlocksOnlyAddingPassword(t *testing.T) {
	fn := &perigee.Function{Live: &perigee.Revision{}}
	v := &perigee.View{
		Desired:  &perigee.Desired{Functions: map[string]*perigee.Function{"shop": fn}},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"down": {State: perigee.NodeDead, Row: perigee.Row{Manifests: 9}}}},
	}
	m := &perigee.Manifest{Name: "shop", PasswordSecret: "PASSWORD"}
	if checkManifestKeysSupported(m, v) == nil {
		t.Error("the password was accepted")
	}

	fn.Live.Manifest = *m
	if err := checkManifestKeysSupported(m, v); err != nil {
		t.Errorf("redeploy: %v", err)
	}
}

func TestStatedLevelDoesNotWaitForAJoiningNode(t *testing.T) {
	peer := &perigee.Peer{State: perigee.NodeAlive}
	v := &perigee.View{Desired: &perigee.Desired{}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"fra-1": peer}}}
	m := &perigee.Manifest{Compatibility: "0.8", FeatureLevel: 11}
	if err := checkManifestKeysSupported(m, v); err != nil {
		t.Errorf("before the node's status has arrived: %v", err)
	}

	peer.Version, peer.Manifests = "0.6.0", 9
	if err := checkManifestKeysSupported(m, v); err == nil || !strings.Contains(err.Error(), `compatibility = "0.8"`) {
		t.Errorf("with an earlier release: %v", err)
	}
}
