package group

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/internal/storage/store"
)

// The new process of an upgrade knows neither the extensions that its replica uses nor the releases of its peers.
func TestOnlyTheLeaderRefusesAWriteBecauseOfAMembersRelease(t *testing.T) {
	s := New(Config{Self: claims("fra-1"), View: viewWithPrimary(&perigee.Home{Node: "fra-1"}), Legacy: func(*Service) Legacy { return nil }})
	defer s.Close()
	status := replica.Status{Members: []replica.Member{{Node: "fra-1"}, {Node: "ams-1"}}}
	if err := s.checkExtensions(Main(function), status, store.Blobs); !errors.Is(err, replica.ErrNotProposed) {
		t.Errorf("a replica that is starting must have the write repeated: %v", err)
	}
	status.IsLeader = true
	if err := s.checkExtensions(Main(function), status, store.Blobs); !strings.Contains(fmt.Sprint(err), "need a newer release on ams-1") {
		t.Errorf("the first write of a blob: %v", err)
	}
	status.Settings.Uses = store.Blobs
	if err := s.checkExtensions(Main(function), status, store.Blobs); err != nil {
		t.Errorf("a later write: %v", err)
	}
}
