package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

const roomScript = `
export class Room {
  gate = Promise.withResolvers();
  constructor(ctx) { this.ctx = ctx }
  async fetch(request) { return await this[new URL(request.url).pathname.slice(1)]() ?? new Response('done') }
  nothing() {}
  edit() { this.text = new Uint8Array(8 << 20).fill(1); this.timer = setTimeout(() => {}, 3600_000) }
  save() { clearTimeout(this.timer) }
  read() { for (let i = 0; i < 10; i++) this.ctx.storage.kv.get('large') }
  churn() {
    this.kept ??= Array.from({ length: 40 }, () => new Uint8Array(1 << 20).fill(1));
    for (let i = 0; i < 10; i++) new Uint8Array(1 << 20).fill(2);
  }
  reject() { setTimeout(async () => { throw new Error('the save has failed') }) }
  accept() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server, ['tag']);
    server.serializeAttachment('member');
    server.send('hello');
    return new Response(null, { status: 101, webSocket: client });
  }
  async acceptLate() { await this.gate.promise; return this.accept() }
  async acceptEarly() { const response = this.accept(); await this.gate.promise; return response }
  acceptAndThrow() { this.accept(); throw new Error('no') }
  open() { this.gate.resolve() }
  webSocketClose(socket, code) { console.log('closed', code, ...this.ctx.getTags(socket), socket.deserializeAttachment(), this.ctx.getWebSockets().length) }
}
export default { fetch: () => new Response() };`

func newRoomFixture(t *testing.T, memory perigee.Bytes) *residentFixture {
	f := newResidentFixture(t, memory)
	f.loadRooms(roomScript)
	return f
}

func (f *residentFixture) loadRooms(script string) { f.loadSpec("rooms", f.roomSpec(script)) }

func (f *residentFixture) roomSpec(script string) runtime.Spec {
	return javaScriptSpec(f, script, source.Options{Classes: []string{"Room"}, Platform: source.Platform{
		Modules: []string{"namespaces"},
		Data:    map[string]any{"config": map[string]any{"namespaces": map[string]string{"Room": "Room"}}},
	}})
}

// testRoom plays the node's part for one instance of roomScript, whose storage has only getLargeValue.
type testRoom struct {
	t       *testing.T
	mailbox *mailbox.Mailbox
	stop    func()
	running context.Context // its cause is the result of RunObject
}

type unlimitedBudget struct{}

func (unlimitedBudget) Reserve(int64) bool { return true }
func (unlimitedBudget) Release(int64)      {}

// startRoom starts an object, or wakes the one that has the given mailbox.
func (f *residentFixture) startRoom(name string, m *mailbox.Mailbox) *testRoom {
	if m == nil {
		m = mailbox.NewForObject(unlimitedBudget{}, nil)
	}
	lease, stop := context.WithCancel(f.Context())
	running, end := context.WithCancelCause(context.Background())
	f.Cleanup(func() { <-running.Done() })
	go func() {
		end(f.runtime.RunObject(f.Context(), "rooms", &mailbox.Object{
			Mailbox: m,
			Lease:   mailbox.Lease{Context: lease, Record: func(mailbox.Usage) error { return nil }, Release: func() {}},
			Gate:    mailbox.NewGate(func(mailbox.Check) mailbox.Ticket { return f.ticket }, unlimitedBudget{}),
			Class:   "Room",
			ID:      strings.Repeat("0", 64),
			Name:    name,
			Ops:     hostcall.Ops{"storage.get": getLargeValue},
			EndTurn: func() {},
			Failed:  func(_, _ string) {},
		}))
	}()
	return &testRoom{f.T, m, stop, running}
}

func getLargeValue(*hostcall.Call) (any, error) {
	return `1"` + strings.Repeat("x", 900_000) + `"`, nil
}

type frameQueue chan mailbox.Frame

func (q frameQueue) Deliver(f mailbox.Frame) { q <- f }

func (r *testRoom) send(method string) (mailbox.Peer, frameQueue) {
	replies, head := make(frameQueue, 10), fmt.Appendf(nil, `["GET","http://room/%s",[["upgrade","WebSocket"]],null,null]`, method)
	return r.mailbox.Accept(mailbox.Frame{Kind: mailbox.FrameFetch, Text: true, Data: head}, method, replies), replies
}

// call returns nil once the object has answered, or the reason why its instance has ended.
func (r *testRoom) call(method string) error {
	_, replies := r.send(method)
	select {
	case <-replies:
		return nil
	case <-r.running.Done():
		return context.Cause(r.running)
	}
}

func (r *testRoom) mustCall(method string) {
	r.t.Helper()
	if err := r.call(method); err != nil {
		r.t.Fatalf("%s: %v", method, err)
	}
}

func TestObjectWithTimersOutlastsAShortageOfMemory(t *testing.T) {
	f := newRoomFixture(t, 256*perigee.MiB)
	idle := f.startRoom("idle", nil)
	idle.mustCall("nothing")
	var editors []*testRoom
	for {
		r := f.startRoom(fmt.Sprint(len(editors)), nil)
		err := r.call("edit")
		if errors.Is(err, runtime.ErrOverloaded) && strings.Contains(err.Error(), "timers") {
			break
		} else if err == nil && len(editors) < 30 {
			editors = append(editors, r)
			poll.Until(t, "the editor's memory to be counted", func() bool { return r.call("nothing") != nil || f.runtime.ResidentBytes() > int64(len(editors))*8<<20 })
		} else if !errors.Is(err, mailbox.ErrAsleep) { // It may go to sleep before it has the call.
			t.Fatalf("after %d editors: %v", len(editors), err)
		}
	}
	<-idle.running.Done()
	for _, r := range editors[1:] {
		r.mustCall("nothing")
		r.send("save")
	}
	poll.Until(t, "the editors without timers to make room", func() bool { return f.startRoom("new", nil).call("nothing") == nil })
	editors[0].mustCall("nothing")
	editors[0].stop()
	f.awaitLine("the Durable Object Room/0 was stopped, and has lost pending timers")
}

func TestObjectCollectsItsGarbage(t *testing.T) {
	f := newRoomFixture(t, 0)
	for method, calls := range map[string]int{"read": 12, "churn": 60} {
		r := f.startRoom(method, nil)
		for call := range calls {
			_, replies := r.send(method)
			select {
			case f := <-replies:
				if !strings.Contains(string(f.Data), "done") {
					t.Fatalf("%s, call %d: %s", method, call, f.Data)
				}
			case <-r.running.Done():
				t.Fatalf("%s, call %d: %v", method, call, context.Cause(r.running))
			}
		}
	}
}

func TestObjectLogsUnhandledRejections(t *testing.T) {
	f := newRoomFixture(t, 0)
	f.startRoom("a", nil).mustCall("reject")
	if l := f.awaitLine("Error: the save has failed"); l.Request != "reject" {
		t.Errorf("logged %+v", l)
	}
}

func TestEverySocketThatAnObjectAcceptsGetsACloseEvent(t *testing.T) {
	f := newRoomFixture(t, 0)
	for _, method := range []string{"acceptLate", "acceptEarly", "acceptAndThrow"} {
		r := f.startRoom(method, nil)
		client, _ := r.send(method)
		r.mustCall("nothing")
		client.Deliver(mailbox.CloseFrame(websocket.CloseNormal, ""))
		r.mustCall("open")
		f.awaitLine("closed 1006 tag member 0")
		poll.Until(t, "the channels to be released", r.mailbox.Empty)
		r.stop()
		<-r.running.Done()
	}

	r := f.startRoom("large", nil)
	r.mustCall("accept")
	r.mustCall("edit")
	f.runtime.DropOldestResident()
	f.awaitLine("Room/large was ended because the node is short of memory")
	<-r.running.Done()
	reset, _ := errors.AsType[*mailbox.Reset](context.Cause(r.running))
	r.mailbox.Detach(reset)
	f.startRoom("large", r.mailbox)
	f.awaitLine("closed 1013 tag member 0")
}
