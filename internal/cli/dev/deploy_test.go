package dev

import (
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
