package mailbox

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// greetingObject accepts a WebSocket, and sends a message at once.
type greetingObject struct {
	Objects

	reserved int64
	received chan Frame
}

func (o *greetingObject) Find(context.Context, Stub) (Opener, error) {
	return func(_ Frame, _ string, caller Peer) Peer {
		caller.Deliver(Frame{Kind: FrameUpgrade})
		caller.Deliver(Frame{Kind: FrameMessage, Data: []byte("hello")})
		return o
	}, nil
}

func (o *greetingObject) Deliver(f Frame)     { o.received <- f }
func (o *greetingObject) Release(bytes int64) { o.reserved -= bytes }

func (o *greetingObject) Reserve(bytes int64) bool {
	o.reserved += bytes
	return true
}

func TestSocketThatIsNeitherAcceptedNorJoinedExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		object := &greetingObject{received: make(chan Frame, 1)}
		bridge, handshake := NewBridge(object, nil), WithBinding(t.Context(), &Binding{})
		body, err := bridge.open(handshake, &bridgeHead{Channel: "a", Park: true})
		if err != nil {
			t.Fatal(err)
		}

		start := time.Now()
		if f := <-object.received; f.Code != websocket.CloseAbnormal || time.Since(start) != parkTimeout {
			t.Errorf("the object got %+v after %v", f, time.Since(start))
		}
		if err := bridge.Join(handshake, "a"); !errors.Is(err, errNotParked) {
			t.Errorf("joining the expired socket: %v", err)
		}

		body.Close()
		if object.reserved != 0 {
			t.Errorf("%d bytes are still reserved", object.reserved)
		}
	})
}
