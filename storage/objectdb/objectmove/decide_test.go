package objectmove

import (
	"testing"

	"github.com/perigee-edge/perigee/storage/store"
)

// Cell 1 was restored to a time before it gave the object to cell 2.
func TestRestoredFormerOwnerSealsItsCopy(t *testing.T) {
	rows := map[uint16]store.Owner{
		0: {State: store.Away, Location: 2, LocationEpoch: 7},
		1: {State: store.Owned, Epoch: 3},
		2: {State: store.Owned, Epoch: 7},
	}
	states := map[uint16]store.Ownership{0: {}, 1: {Forked: true}, 2: {}}

	corrections := decide(rows, states, 100)

	want := store.Owner{State: store.Sealed, Epoch: 4, Location: 2, LocationEpoch: 7}
	if len(corrections) != 1 || corrections[1] != want {
		t.Errorf("got the corrections %+v, want only %+v for cell 1", corrections, want)
	}
}
