package dev

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestReleaseCommandOfTestRunReachesNoDatabaseServer(t *testing.T) {
	m := &perigee.Manifest{SQL: map[string]perigee.Database{"main": {}}, Outbound: []string{"https://api.example.com"}}
	if !hasOnlyOwnDatabases(m) {
		t.Error("the function's own database would not be migrated")
	}
	m.Outbound = append(m.Outbound, "tcp://db.example.com:5432")
	if hasOnlyOwnDatabases(m) {
		t.Error("the command could migrate db.example.com")
	}
}

func TestStoreOfAbsentOwnerBecomesLocal(t *testing.T) {
	m := &perigee.Manifest{
		Name:    "page",
		State:   map[string]perigee.Bucket{"results": {Function: "monitor", ID: "1"}, "sessions": {Function: "auth", ID: "2"}},
		Objects: map[string]perigee.ObjectClass{"Room": {Function: "monitor"}},
	}
	var notes strings.Builder
	standInForOwners(&notes, m, &perigee.Desired{Functions: map[string]*perigee.Function{"auth": {}}})
	if m.State["results"] != (perigee.Bucket{}) || m.State["sessions"].Function != "auth" || m.Objects["Room"].Function != "monitor" {
		t.Errorf("got %+v and %+v", m.State, m.Objects)
	}
	if want := "monitor is not deployed here, so page gets a separate bucket results"; !strings.Contains(notes.String(), want) {
		t.Errorf("got %q, want %q", notes.String(), want)
	}
}
