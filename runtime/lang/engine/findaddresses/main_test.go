package main

import (
	"testing"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

func TestTableHasTheAddressesOfTheEmbeddedEngine(t *testing.T) {
	component, err := engine.JavaScript.Component()
	if err != nil {
		t.Fatal(err)
	}
	got, err := findAddresses(component)
	if want := engine.JavaScriptAddresses[engine.JavaScript.Version]; err != nil || got != want {
		t.Errorf("found %+v (%v), but engine.JavaScriptAddresses has %+v", got, err, want)
	}
}
