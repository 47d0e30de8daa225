package mailbox

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

func (o *testObject) takeAll() (data []string) {
	for e, ok := o.take(); ok; e, ok = o.take() {
		data = append(data, fmt.Sprint(e.data))
	}
	return data
}

func TestCloseOfAHandshakeWaitsForTheAnswer(t *testing.T) {
	const handshake = `["GET","http://a/",[["upgrade","websocket"]],null,null]`
	for _, tt := range []struct {
		head   string
		answer FrameKind // 0 if the close event does not wait
	}{
		{handshake, FrameUpgrade},
		{handshake, FrameLast},
		{handshake, FrameMessage},
		{`["POST","http://a/",[["upgrade","websocket"]],-1,null]`, 0},
		{`["GET","http://a/",[["upgrade","h2c"]],null,null]`, 0},
	} {
		o := newTestObject()
		o.Accept(Frame{Kind: FrameFetch, Data: []byte(tt.head)}, "", o).Deliver(CloseFrame(websocket.CloseAbnormal, ""))
		e, _ := o.take()
		if o.Ready() != (tt.answer == 0) {
			t.Fatalf("%v: before the answer, the guest gets %q", tt, o.takeAll())
		}
		if tt.answer != 0 && e.stream.sendFrame(Frame{Kind: tt.answer}) == websocket.Sent {
			o.hostCall(t, "object.acceptSocket", e.handle, json.RawMessage("[]"), "")
			o.hostCall(t, "stream.read", e.handle)
		}
		if got := o.takeAll(); !slices.Equal(got, []string{"1006 "}) || !o.Empty() || o.budget.Load() != 0 {
			t.Errorf("%v: the guest got %q, and %d bytes are reserved", tt, got, o.budget.Load())
		}
	}
}

func TestOverloadLeavesOneCloseEventForEachSocket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newTestObject()
		left, connected := o.call(FrameFetch), o.call(FrameFetch)
		for _, s := range []*stream{left, connected} {
			s.sendFrame(Frame{Kind: FrameUpgrade, Data: []byte("101")})
			o.hostCall(t, "object.acceptSocket", s.handle, json.RawMessage("[]"), "")
			o.hostCall(t, "stream.read", s.handle)
			s.Deliver(Frame{Kind: FrameMessage, Text: true, Data: []byte("unread")})
		}
		left.Deliver(CloseFrame(4000, "bye"))
		for range 2 { // The next instance cannot start either.
			o.Detach(&Reset{Code: websocket.CloseOverloaded, Reason: "private"})
		}
		o.expect(t, "101", "101", "1013 the function is overloaded")
		o.wake()
		if got := o.takeAll(); !slices.Equal(got, []string{"4000 bye", "1013 the function is overloaded"}) || !o.Empty() || o.budget.Load() != 0 {
			t.Errorf("the next instance got %q, and %d bytes are reserved", got, o.budget.Load())
		}
	})
}
