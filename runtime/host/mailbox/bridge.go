package mailbox

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

const (
	bridgeHost   = "object.node.internal"
	bridgeHeader = "Perigee-Frame"
)

// Bridge carries the channels of a caller in another process over HTTP (js/v8/channel.ts).
//
// Each frame of the caller is a POST to bridgeHost, with a bridgeHead as escaped JSON in bridgeHeader. The response begins when
// the frame has been delivered, and ends when the object has room for another.
//
// The response to the first frame lasts as long as the channel, and has the object's frames. Each consists of its kind, 1 for
// a text or else 0, its code in two bytes, its length in four, and its data. Numbers are big-endian.
//
// If the first frame says Park during a client's handshake, the frames after FrameUpgrade wait for the caller's FrameAck, or
// for Join.
type Bridge struct {
	objects  Objects
	next     http.RoundTripper
	channels sync.Map // *bridged by the name that the caller has chosen
}

type bridgeHead struct {
	Frame
	Channel string

	// Only the first frame has these fields.
	Stub    Stub
	Request string
	Park    bool
}

var validRequestID = regexp.MustCompile(`^[\w-]{0,64}$`)

// NewBridge returns a Bridge that passes the requests for other hosts to next.
func NewBridge(objects Objects, next http.RoundTripper) *Bridge {
	return &Bridge{objects: objects, next: next}
}

// RoundTrip implements http.RoundTripper.
func (b *Bridge) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != bridgeHost {
		return b.next.RoundTrip(r)
	}
	defer r.Body.Close()

	resp := &http.Response{StatusCode: http.StatusOK, ContentLength: -1}
	body, err := b.deliver(r)
	switch {
	case err != nil:
		resp.StatusCode, body = http.StatusBadRequest, io.NopCloser(strings.NewReader(err.Error()))
	case body == nil:
		resp.StatusCode, resp.ContentLength, body = http.StatusNoContent, 0, http.NoBody
	}
	resp.Body = body
	return resp, nil
}

// deliver passes on a frame of the caller, and returns the body of the response, or nil.
func (b *Bridge) deliver(r *http.Request) (io.ReadCloser, error) {
	var head bridgeHead
	text, _ := url.PathUnescape(r.Header.Get(bridgeHeader)) // after an error it is empty, and no JSON
	if json.Unmarshal([]byte(text), &head) != nil || !validRequestID.MatchString(head.Request) || r.ContentLength < 0 {
		return nil, errMalformedText
	}

	if r.ContentLength > websocket.MaxMessage {
		return nil, errors.New("a message to a Durable Object is larger than 32 MiB: send a stream instead")
	}
	if !b.objects.Reserve(r.ContentLength) {
		return nil, errors.New(noMemoryReason)
	}
	defer b.objects.Release(r.ContentLength)
	head.Data = make([]byte, r.ContentLength)
	if _, err := io.ReadFull(r.Body, head.Data); err != nil {
		return nil, err
	}

	ctx := r.Context()
	if head.Kind != FrameClose {
		if err := scope.From(ctx).AwaitLeases(ctx); err != nil {
			return nil, err
		}
	}

	switch head.Kind {
	case FrameCall, FrameFetch:
		return b.open(ctx, &head)
	case FrameAck:
		if found, ok := b.channels.Load(head.Channel); ok {
			c := found.(*bridged)
			c.parking.release(c)
		}
		return nil, nil
	case FrameMessage, FrameLast, FrameClose:
		if c, ok := b.channels.Load(head.Channel); ok {
			return c.(*bridged).send(ctx, head.Frame), nil
		}
		return nil, nil // the caller has yet to learn of the end
	}
	return nil, fmt.Errorf("a caller cannot send a frame of kind %d", head.Kind)
}

func (b *Bridge) open(ctx context.Context, head *bridgeHead) (io.ReadCloser, error) {
	if len(head.Stub.Name) > maxNameBytes {
		head.Stub.Name = ""
	}
	open, err := b.objects.Find(ctx, head.Stub)
	if err != nil {
		return nil, err
	}

	c := &bridged{bridge: b, name: head.Channel, ctx: ctx, changed: make(chan struct{})}
	var receiver Peer = c
	if head.Park && BindingOf(ctx) != nil {
		c.parking = &parking{channel: c, receiver: c}
		receiver = c.parking
	}

	c.object = open(head.Frame, head.Request, receiver)
	b.channels.Store(c.name, c)
	return c, nil
}

// bridged is the caller's end of a channel, and the body with the object's frames.
type bridged struct {
	bridge  *Bridge
	name    string
	ctx     context.Context
	object  Peer
	parking *parking // nil unless the channel may be joined to a client

	// Only the reader of the body uses these fields.
	encoded  net.Buffers
	consumed int // as in channel

	mu      sync.Mutex    // guards the fields below
	changed chan struct{} // this channel is closed and replaced at each change
	frames  []Frame       // their memory is reserved
	unread  int           // as in channel
	ended   bool          // the caller gets no further frames
	settled bool          // the object knows of the end
}

// Deliver implements Peer.
func (c *bridged) Deliver(f Frame) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.notifyLocked()

	switch {
	case c.ended:
	case f.Kind == FrameAck:
		c.unread -= f.Code
	case f.Kind != FrameClose && !c.bridge.objects.Reserve(int64(f.cost())):
		c.frames, c.ended = append(c.frames, CloseFrame(websocket.CloseOverloaded, noMemoryReason)), true
	default:
		c.frames, c.ended, c.settled = append(c.frames, f), f.Ends(), f.Ends()
	}
}

func (c *bridged) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// await waits until a condition holds or the channel has ended. The condition runs with the lock held.
func (c *bridged) await(ctx context.Context, condition func() bool) error {
	for {
		c.mu.Lock()
		done, changed := c.ended || condition(), c.changed
		c.mu.Unlock()
		if done {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// send passes a frame to the object. If that has no room for another, the result is an empty body that ends when it has.
func (c *bridged) send(ctx context.Context, f Frame) io.ReadCloser {
	c.mu.Lock()
	if c.unread > maxUnread && f.Kind != FrameClose && !c.ended {
		f = CloseFrame(websocket.CloseTooSlow, "messages are read too slowly")
		c.frames = append(c.frames, f)
	}
	if f.Ends() {
		c.ended, c.settled = true, true
		c.notifyLocked()
	}
	c.unread += f.cost()
	hasRoom := c.ended || c.unread <= callWindow
	c.mu.Unlock()

	c.object.Deliver(f)
	if hasRoom {
		return nil
	}
	return io.NopCloser(untilRoom{ctx, c})
}

type untilRoom struct {
	ctx     context.Context
	channel *bridged
}

func (u untilRoom) Read([]byte) (int, error) {
	if err := u.channel.await(u.ctx, func() bool { return u.channel.unread <= callWindow/2 }); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

// Read acknowledges frames only when the caller asks for more, so a caller that stops reading makes the object wait.
func (c *bridged) Read(p []byte) (int, error) {
	if len(c.encoded) == 0 {
		if c.consumed >= ackThreshold {
			c.object.Deliver(Frame{Kind: FrameAck, Code: c.consumed})
			c.consumed = 0
		}
		if err := c.await(c.ctx, func() bool { return len(c.frames) > 0 }); err != nil {
			return 0, err
		}
		c.encodeFrames()
		scope.From(c.ctx).NoteInput()
	}

	n, _ := c.encoded.Read(p) // its only error is the end of the present frames
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended && len(c.frames) == 0 && len(c.encoded) == 0 {
		return n, io.EOF
	}
	return n, nil
}

// encodeFrames moves the waiting frames to c.encoded.
func (c *bridged) encodeFrames() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, f := range c.frames {
		head := []byte{byte(f.Kind), 0}
		if f.Text {
			head[1] = 1
		}
		head = binary.BigEndian.AppendUint16(head, uint16(f.Code))
		c.encoded = append(c.encoded, binary.BigEndian.AppendUint32(head, uint32(len(f.Data))), f.Data)
		c.consumed += f.cost()
		c.bridge.objects.Release(int64(reservedFor(f)))
	}
	c.frames = nil
}

// Close ends the channel, if its caller has left without doing that.
func (c *bridged) Close() error {
	c.bridge.channels.Delete(c.name)

	c.mu.Lock()
	settled := c.settled
	c.mu.Unlock()
	if !settled {
		c.send(c.ctx, CloseFrame(websocket.CloseAbnormal, ""))
	}

	c.parking.release(c)
	c.encodeFrames() // releases their memory
	return nil
}
