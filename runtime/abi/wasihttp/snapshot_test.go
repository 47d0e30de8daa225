package wasihttp

import (
	"testing"

	"github.com/perigee-edge/perigee/runtime/abi"
)

func TestSnapshotKeepsOnlyThePollablesOfStandardStreams(t *testing.T) {
	warmUp := NewCall(&abi.Exchange{}, Config{})
	handle := warmUp.subscribeToStream(stdout)
	handles, err := warmUp.Handles()
	if err != nil {
		t.Fatal(err)
	}
	if request := NewCall(&abi.Exchange{}, Config{Handles: handles}); !request.getPollable(handle)().isReady() {
		t.Error("standard output is not ready")
	}

	warmUp.addResource(pollable(alwaysReady))
	if _, err := warmUp.Handles(); err == nil {
		t.Error("a pollable that may have state was saved")
	}
}
