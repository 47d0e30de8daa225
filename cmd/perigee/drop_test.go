package main

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/storage/state"
)

func TestRemovalWarningListsStoresWithoutAPrimary(t *testing.T) {
	all := []state.Kept{
		{Bucket: "led", Node: "a", Role: state.KeptCopy},
		{Bucket: "led", Node: "b", Role: state.KeptHome},
		{Bucket: "electing", Node: "a", Role: state.KeptCopy},
		{Bucket: "electing", Node: "b", Role: state.KeptCopy},
		{Bucket: "old", Node: "a", Role: state.KeptAside},
	}

	var got []string
	for _, k := range distinctStores(all) {
		got = append(got, k.Bucket+" on "+string(k.Node))
	}
	if want := []string{"led on b", "electing on a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
