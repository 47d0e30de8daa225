package main

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/kv"
)

func TestRemovalWarningListsStoresWithoutAPrimary(t *testing.T) {
	all := []perigee.KeptStore{
		{Bucket: "led", Node: "a", Role: kv.KeptCopy},
		{Bucket: "led", Node: "b", Role: kv.KeptPrimary},
		{Bucket: "electing", Node: "a", Role: kv.KeptCopy},
		{Bucket: "electing", Node: "b", Role: kv.KeptCopy},
		{Bucket: "old", Node: "a", Role: kv.KeptAside},
	}

	var got []string
	for _, k := range distinctStores(all) {
		got = append(got, k.Bucket+" on "+string(k.Node))
	}
	if want := []string{"led on b", "electing on a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
