package mailbox

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

type countingBudget struct{ atomic.Int64 }

func (b *countingBudget) Reserve(bytes int64) bool { b.Add(bytes); return true }
func (b *countingBudget) Release(bytes int64)      { b.Add(-bytes) }

type testTicket struct {
	done chan struct{}
	err  error
}

func (t *testTicket) Done() <-chan struct{} { return t.done }
func (t *testTicket) Err() error            { return t.err }

// testObject plays the guest, the storage and the callers of one object.
type testObject struct {
	*Mailbox
	budget  countingBudget
	gate    *Gate
	pending Ticket
	replies []string
}

func newTestObject() *testObject {
	o := &testObject{}
	o.Mailbox = NewForObject(&o.budget, nil)
	o.wake()
	return o
}

func (o *testObject) wake() {
	o.gate = NewGate(func(Check) Ticket { return o.pending }, &o.budget)
	o.Attach(Guest{Object: &Object{Gate: o.gate}})
}

func (o *testObject) write() *testTicket {
	t := &testTicket{done: make(chan struct{})}
	o.pending = t
	return t
}

func (o *testObject) Deliver(f Frame) {
	if f.Kind != FrameAck {
		o.replies = append(o.replies, strings.TrimPrefix(fmt.Sprintf("%d %s", f.Code, f.Data), "0 "))
	}
}

// call posts a call, and lets the guest take it.
func (o *testObject) call(kind FrameKind) *stream {
	o.Accept(Frame{Kind: kind}, "", o)
	e, _ := o.take()
	return e.stream
}

func (o *testObject) expect(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	if !slices.Equal(o.replies, want) {
		t.Errorf("the callers got %q, want %q", o.replies, want)
	}
	o.replies = nil
}

func TestOutputLeavesInOrderAndOnlyAfterItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newTestObject()
		reply := func(text string) { o.call(FrameCall).sendFrame(Frame{Kind: FrameLast, Data: []byte(text)}) }
		first := o.write()
		reply("a")
		o.pending = nil
		reply("b")
		second := o.write()
		reply("lost")
		o.pending = nil
		reply("behind the lost one")
		o.Accept(Frame{Kind: FrameCall, Text: true, Data: []byte("waiting")}, "", o)
		o.expect(t)
		close(first.done)
		o.expect(t, "a", "b")
		second.err = errors.New("lost")
		if close(second.done); o.gate.Drain(t.Context()) {
			t.Error("Drain did not report the loss")
		}
		o.Detach(&Reset{Code: websocket.CloseRestart, Reason: "reset"})
		o.expect(t, "1012 reset", "1012 reset")
		if e, _ := o.take(); e.data != "waiting" || o.budget.Load() != 0 {
			t.Errorf("the next instance got %v, and %d bytes are reserved", e.data, o.budget.Load())
		}
	})
}

type bodyReader chan string

func (r bodyReader) RoundTrip(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	r <- string(body)
	return nil, err
}

func TestPartOfUploadWaitsForItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, received := newTestObject(), make(bodyReader)
		body, upload := io.Pipe()
		go o.gate.Transport(received).RoundTrip(&http.Request{Body: body})
		io.WriteString(upload, "sent")
		synctest.Wait()
		lost := o.write()
		o.gate.BeforeOutbound(false)
		io.WriteString(upload, "held")
		lost.err = errors.New("lost")
		if close(lost.done); <-received != "sent" {
			t.Error("the server received a part whose writes were lost")
		}
	})
}

func TestTCPDataWaitsForItsWritesBeyondTheDeadlineOfAClose(t *testing.T) {
	for want, outcome := range map[string]error{"bye": nil, "": errors.New("lost")} {
		synctest.Test(t, func(t *testing.T) {
			o := newTestObject()
			client, server := net.Pipe()
			conn, _ := o.gate.Dialer(t.Context(), func(context.Context, string) (net.Conn, error) { return client, nil })(t.Context(), "")
			ticket, received := o.write(), make(chan string, 1)
			o.gate.BeforeOutbound(true)
			go func() { io.WriteString(conn, "bye"); conn.Close() }()
			go func() { data, _ := io.ReadAll(server); received <- string(data) }()
			conn.SetWriteDeadline(time.Now().Add(time.Second))
			if time.Sleep(time.Minute); len(received) > 0 {
				t.Error("the connection has ended before the commit")
			}
			ticket.err = outcome
			close(ticket.done)
			if got := <-received; got != want {
				t.Errorf("after a commit with the error %v, the server received %q", outcome, got)
			}
		})
	}
}

func TestOnlyHibernatableSocketsOutliveTheirInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newTestObject()
		o.object.autoResponse = &[2]string{"ping", "pong"}
		kept, plain := o.call(FrameFetch), o.call(FrameFetch)
		for _, s := range []*stream{kept, plain} {
			s.sendFrame(Frame{Kind: FrameUpgrade, Data: []byte("101")})
			s.unparkLocked()
		}
		kept.channel.hibernatable = &hibernatable{}
		if <-o.OfferSleep(PendingWork) {
			t.Error("the object sleeps with an ordinary socket")
		}
		o.Detach(nil)
		kept.Deliver(Frame{Kind: FrameMessage, Text: true, Data: []byte("ping")})
		o.expect(t, "101", "101", "1012 the function is restarting", "pong")
		if _, pending := o.Pending(); pending {
			t.Error("an automatic response wakes the object")
		}
		kept.Deliver(Frame{Kind: FrameMessage, Text: true, Data: []byte("hello")})
		kept.Deliver(CloseFrame(4000, "bye"))
		o.wake()
		message, _ := o.take()
		closed, _ := o.take()
		if message.data != "hello" || closed.data != "4000 bye" || !o.Empty() || o.budget.Load() != 0 {
			t.Errorf("the next instance got %v and %v, and %d bytes are reserved", message.data, closed.data, o.budget.Load())
		}
	})
}

// hostCall runs an operation as the guest does. The arguments are handles, strings and JSON.
func (o *testObject) hostCall(t *testing.T, args ...any) {
	const tagNumber, tagString, tagJSON, tagError, tagBits = 2, 3, 5, 6, 3
	var frame []byte
	add := func(tag int, payload []byte) {
		frame = append(binary.LittleEndian.AppendUint32(frame, uint32(len(payload)<<tagBits|tag)), payload...)
	}
	for _, arg := range args {
		switch arg := arg.(type) {
		case int:
			add(tagNumber, binary.LittleEndian.AppendUint64(nil, math.Float64bits(float64(arg))))
		case string:
			add(tagString, []byte(arg))
		case json.RawMessage:
			add(tagJSON, arg)
		}
	}
	session := hostcall.NewSession(hostcall.Host{Context: t.Context(), Charge: func(int) {}}, Ops(func(context.Context) *Mailbox { return o.Mailbox }))
	if reply := session.Call(frame); len(reply) > 0 && reply[0]&(1<<tagBits-1) == tagError {
		t.Fatalf("%v: %s", args, reply)
	}
}

func TestAutomaticResponseDoesNotOvertakeTheGreeting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newTestObject()
		o.hostCall(t, "object.setAutoResponse", "ping", "pong")
		s, ping := o.call(FrameFetch), Frame{Kind: FrameMessage, Text: true, Data: []byte("ping")}
		s.sendFrame(Frame{Kind: FrameUpgrade, Data: []byte("101")})
		s.Deliver(ping)
		o.hostCall(t, "object.acceptSocket", s.handle, json.RawMessage("[]"), "")
		s.Deliver(ping)
		s.sendFrame(Frame{Kind: FrameMessage, Text: true, Data: []byte("hello")})
		o.hostCall(t, "stream.read", s.handle)
		o.expect(t, "101", "hello", "pong", "pong")
	})
}

// If it counted, an object whose constructor calls another one and then fails would start again for ever.
func TestAnswerToAnObjectsOwnCallIsNoProgress(t *testing.T) {
	o, failed := newTestObject(), &Reset{Code: websocket.CloseInternalError}
	own := &stream{channel: &channel{peer: o, opening: FrameCall, answered: true}}
	o.addLocked(own)
	own.Deliver(Frame{Kind: FrameLast})
	if e, _ := o.take(); e.stream != own || o.Detach(failed) {
		t.Error("the answer was not delivered, or it counts as progress")
	}
	o.wake()
	if o.call(FrameCall); !o.Detach(failed) {
		t.Error("a call does not count as progress")
	}
}

func TestHeldBroadcastCountsItsMessageOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newTestObject()
		write, large := o.write(), strings.Repeat("x", 10_000)
		texts := append(slices.Repeat([]string{large}, 10), "other", large)
		guestMemory := make([]byte, len(large))
		var sockets []*stream
		for range texts {
			sockets = append(sockets, o.call(FrameFetch))
		}
		for i, text := range texts {
			s := sockets[i]
			data, shared := o.keep(guestMemory[:copy(guestMemory, text)])
			s.sendSharedFrame(Frame{Kind: FrameMessage, Data: data}, shared)
		}
		if held := o.budget.Load(); held < 20_000 || held > 25_000 {
			t.Errorf("%d bytes are reserved", held)
		}
		close(write.done)
		o.expect(t, texts...)
	})
}

func TestGuestNeverSeesRequestThatEndedWhileItWaited(t *testing.T) {
	m := New(Config{Budget: &countingBudget{}, Resident: true})
	post := func(id string) *Request {
		q, err := m.Post(&http.Request{}, "/", id)
		if err != nil {
			t.Fatal(err)
		}
		return q
	}
	taken, waiting := post("taken"), post("waiting")
	post("next")
	m.take()
	taken.End(nil)
	waiting.End(nil)
	var got []string
	for e, ok := m.take(); ok; e, ok = m.take() {
		got = append(got, fmt.Sprint(e.kind, " ", e.requestID))
	}
	if want := []string{"1 next", "4 taken"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
