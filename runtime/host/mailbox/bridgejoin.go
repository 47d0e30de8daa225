package mailbox

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// parkTimeout ends a socket that its caller neither accepts nor returns, for example after an exception.
const parkTimeout = 30 * time.Second

// parking receives an object's frames for a bridged channel. Once the channel is a WebSocket, it keeps them until it knows
// their receiver: the caller, or the caller's client (see Bridge.Join).
type parking struct {
	channel *bridged

	mu       sync.Mutex // guards the fields below, and is held during a delivery
	receiver Peer       // nil while the socket is parked
	frames   []Frame    // their memory is reserved
	timer    *time.Timer
}

// Deliver implements Peer.
func (p *parking) Deliver(f Frame) {
	p.mu.Lock()
	defer p.mu.Unlock()

	switch {
	case p.receiver != nil:
		p.receiver.Deliver(f)
		if f.Kind == FrameUpgrade && p.timer == nil {
			p.receiver, p.timer = nil, time.AfterFunc(parkTimeout, p.expire)
		}
	case p.channel.bridge.objects.Reserve(int64(reservedFor(f))):
		p.frames = append(p.frames, f)
	default:
		p.frames = append(p.frames, CloseFrame(websocket.CloseOverloaded, noMemoryReason))
	}
}

// release passes the waiting and all later frames to a receiver. It returns false unless the socket was parked. p may be nil.
func (p *parking) release(receiver Peer) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.receiver != nil {
		return false
	}

	p.timer.Stop()
	for _, f := range p.frames {
		p.channel.bridge.objects.Release(int64(reservedFor(f)))
		receiver.Deliver(f)
	}
	p.receiver, p.frames = receiver, nil
	return true
}

func (p *parking) expire() {
	if c := p.channel; p.release(c) && isRegistered(c) {
		c.send(c.ctx, CloseFrame(websocket.CloseAbnormal, ""))
	}
}

var errNotParked = errors.New("the WebSocket of the Durable Object has expired, or was opened for another request")

// Join connects the WebSocket of a channel to the client whose handshake has the context ctx, and leaves it in the Binding. The
// caller's process is not needed for the messages, so it can be idle or replaced while the object hibernates.
func (b *Bridge) Join(ctx context.Context, channel string) error {
	binding := BindingOf(ctx)
	found, ok := b.channels.Load(channel)
	if !ok || binding == nil {
		return errNotParked
	}

	budget := cmp.Or[websocket.Budget](binding.Budget, b.objects)
	if !budget.Reserve(socketBytes) {
		return ErrNoMemory
	}

	c := found.(*bridged)
	j := &joint{object: c.object, budget: budget, reservedBytes: socketBytes}
	j.conn = websocket.New(jointReceiver{j}, budget)
	if !c.parking.release(j) {
		budget.Release(socketBytes)
		return errNotParked
	}
	binding.Socket = j.conn
	j.conn.Next()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended, c.settled = true, true
	c.notifyLocked()
	return nil
}

// jointReceiver is the websocket.Receiver of a joint that has never had a stream.
type jointReceiver struct{ joint *joint }

func (r jointReceiver) Message(m websocket.Message)    { r.joint.message(m) }
func (r jointReceiver) Closed(code int, reason string) { r.joint.closed(code, reason) }
func (jointReceiver) Writable()                        {}

// isRegistered reports whether Bridge.open has finished, so that c.object may be used, and the channel is not yet closed.
func isRegistered(c *bridged) bool {
	_, ok := c.bridge.channels.Load(c.name)
	return ok
}
