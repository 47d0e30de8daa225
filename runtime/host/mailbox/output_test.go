package mailbox

import (
	"context"
	"fmt"
	"slices"
	"testing"
)

// oneObject sends every call to the same peer.
type oneObject struct {
	Objects
	peer Peer
}

func (o oneObject) Find(context.Context, Stub) (Opener, error) {
	return func(Frame, string, Peer) Peer { return o.peer }, nil
}

func TestEveryMessageToAnObjectButAHandshakeCountsAsAWrite(t *testing.T) {
	o, writes := newTestObject(), 0
	o.Attach(Guest{Object: &Object{Gate: o.gate}, Objects: oneObject{peer: o}, BeforeWrite: func() { writes++ }})
	const fetch = "fetch\nRoom\nid\nname\n"
	expect := func(want int, op, text string) {
		o.hostCall(t, op, text)
		if writes != want {
			t.Errorf("%d writes after %q, want %d", writes, text, want)
		}
	}
	expect(0, "channel.openText", fetch+`["GET","/",[["upgrade","websocket"]],null]`)
	expect(1, "channel.openText", fetch+`["GET","/",[],null]`)
	expect(2, "channel.sendText", fmt.Sprint(o.firstCall, " message"))
}

func TestOnlyAcceptingASocketReliesOnTheLease(t *testing.T) {
	o := newTestObject()
	var checks []Check
	o.gate.ticket = func(c Check) Ticket {
		checks = append(checks, c)
		return nil
	}
	o.call(FrameFetch).sendFrame(Frame{Kind: FrameUpgrade})
	o.call(FrameFetch).sendFrame(Frame{Kind: FrameLast})
	if want := []Check{CheckLease, CheckProof}; !slices.Equal(checks, want) {
		t.Errorf("the checks are %v, want %v", checks, want)
	}
}
