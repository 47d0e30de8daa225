package main

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/kv"
)

func TestSetAsideIDSelectsItsCell(t *testing.T) {
	namespaces := []perigee.KeptStore{
		{Cell: 1, Node: "syd-1", ID: "objects:Room", Role: kv.KeptPrimary},
		{Cell: 2, Node: "syd-1", ID: "objects:Room@x", Role: kv.KeptAside},
	}
	for id, want := range map[string]uint16{"": 0, "objects:Room": 0, "objects:Room@x": 2, "syd-1/objects:Room@x": 2, "fra-1/objects:Room@x": 0} {
		if got := cellOfAsideID(namespaces, id); got != want {
			t.Errorf("%q selects cell %d, want %d", id, got, want)
		}
	}
}
