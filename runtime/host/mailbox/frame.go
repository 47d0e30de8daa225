package mailbox

import (
	"context"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// FrameKind is the type of a Frame. Nodes exchange these numbers.
type FrameKind uint8

// The first three kinds open a channel.
const (
	FrameCall    FrameKind = iota + 1 // the first message of an RPC call
	FrameFetch                        // the head of a request
	FrameAlarm                        // the description of an alarm
	FrameMessage                      // a later message
	FrameLast                         // a message that ends the channel
	FrameUpgrade                      // a message after which the channel is a WebSocket
	FrameAck                          // Code is the cost of the messages that the receiver has consumed
	FrameClose                        // Code is a close code of WebSockets, and Data the reason
	FrameRefused                      // no instance has seen the call, so it may be sent again
)

// Frame is the unit in which a channel carries messages between a caller and a Durable Object.
type Frame struct {
	Kind FrameKind
	Text bool   // Data is UTF-8, and the guest receives a string
	Code int    // in a frame that opens a channel, it identifies the caller, whose calls to an object stay in order
	Data []byte // must not be modified
}

// CloseFrame returns the frame that ends a channel with a close code.
func CloseFrame(code int, reason string) Frame {
	return Frame{Kind: FrameClose, Code: code, Data: []byte(reason)}
}

// Opens reports whether the frame is the first of its channel.
func (f Frame) Opens() bool { return f.Kind >= FrameCall && f.Kind <= FrameAlarm }

// Ends reports whether the frame ends its channel in both directions.
func (f Frame) Ends() bool {
	return f.Kind == FrameLast || f.Kind == FrameClose || f.Kind == FrameRefused
}

// cost is the size of a frame in flow control and in budgets.
func (f Frame) cost() int {
	const overhead = 256
	return len(f.Data) + overhead
}

func (f Frame) payload() any {
	if f.Text {
		return string(f.Data)
	}
	return f.Data
}

// Flow control counts the cost of the frames that the receiver has not acknowledged.
const (
	ackThreshold = 16 << 10
	socketWindow = 64 << 10 // a client's further messages wait in the network
	callWindow   = 1 << 20  // a guest is asked to wait
	maxUnread    = 16 << 20 // a further message closes the channel
)

// Peer is the other end of a channel.
type Peer interface {
	// Deliver passes on a frame, and ignores one that comes after the end. Unless the Peer is a mailbox's own, it must not
	// block or call a mailbox.
	Deliver(Frame)
}

// StartObserver is a caller that learns when an instance takes its call. Started has the constraints of Peer.Deliver.
type StartObserver interface {
	Started()
}

// Stub is a guest's description of the object that it calls.
type Stub struct {
	Class, ID string
	Name      string // "" if the guest knows only the ID
	Hint      string // the locationHint, or ""
}

// Opener sends the first frame of a channel. It has the same constraints as Peer.Deliver.
type Opener func(first Frame, requestID string, caller Peer) Peer

// Objects lets the guests of one revision call Durable Objects.
type Objects interface {
	// Find checks that the guest may call an object. ctx is that of the guest, and is not retained.
	Find(ctx context.Context, stub Stub) (Opener, error)
	// LocalizeID returns a new unique ID with a directory near the guest's client.
	LocalizeID(ctx context.Context, class, id string) (string, error)
	// Namespace returns the namespace of a class, from which the IDs of its objects are derived.
	Namespace(class string) (string, error)
	// Budget limits the memory of the messages that wait in mailboxes.
	websocket.Budget
}
