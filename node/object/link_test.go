package object

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

type recordingPeer struct{ codes []int }

func (p *recordingPeer) Deliver(f mailbox.Frame) { p.codes = append(p.codes, f.Code) }

// linkWithoutNetwork returns the link for the zero callHead. It neither dials nor searches.
func linkWithoutNetwork() *link {
	r := newRouter(&Service{cfg: Config{View: func() *perigee.View { return nil }}}, "chat")
	r.locations.put(objectKey{}, 0)
	l := r.linkLocked(0)
	l.dialing, l.stallTimer = true, time.NewTimer(time.Hour)
	return l
}

func TestCallIsDroppedIfItsCallerHasOpenedAnotherSession(t *testing.T) {
	leader := &term{sessions: map[*session]struct{}{}}
	sessions := []*session{{caller: "a", dial: 1}, {caller: "a", dial: 3}, {caller: "b", dial: 1}}
	for _, s := range sessions {
		s.term, s.out, leader.sessions[s] = leader, newPipe(nil), struct{}{}
	}
	leader.endSessionsBefore(&session{caller: "a", dial: 2})
	for i, s := range sessions {
		if s.ended != (i == 0) {
			t.Errorf("session %d of %s has ended: %t", s.dial, s.caller, s.ended)
		}
	}
}

func TestOnlyCallsThatNoInstanceHasSeenAreSentAgain(t *testing.T) {
	for _, tt := range []struct {
		name    string
		replies []frame
		resent  []string
		failed  []int
	}{
		{"a lost connection", nil, []string{"call 4"}, []int{1, 2, 3}},
		{
			"the end of a term", []frame{{Frame: mailbox.Frame{Kind: mailbox.FrameRefused}, channel: 2}, {Frame: mailbox.Frame{Kind: frameGoodbye}, channel: 2}},
			[]string{"call 2", "more", "call 3", "call 4"}, []int{1},
		},
	} {
		l := linkWithoutNetwork()
		first := &connection{link: l, out: newPipe(nil)}
		l.conn = first
		var callers [4]recordingPeer
		for i := range callers {
			if i == 3 {
				first.in = &inbound{} // its silence keeps the last call waiting
			}
			call := l.router.open(&callHead{}, mailbox.Frame{Kind: mailbox.FrameCall, Data: fmt.Append(nil, "call ", i+1)}, &callers[i])
			if i == 1 {
				call.Deliver(mailbox.Frame{Kind: mailbox.FrameMessage, Data: []byte("more")})
			}
		}
		for _, f := range tt.replies {
			first.receive(f)
		}
		l.disconnect(first)
		l.conn, l.dialing = &connection{link: l, out: newPipe(nil)}, false
		l.flushLocked()

		var resent []string
		for _, f := range l.conn.out.frames {
			resent = append(resent, string(f.Data))
		}
		var failed []int
		for i, c := range callers {
			if slices.Equal(c.codes, []int{websocket.CloseRestart}) {
				failed = append(failed, i+1)
			}
		}
		if !slices.Equal(resent, tt.resent) || !slices.Equal(failed, tt.failed) {
			t.Errorf("%s: sent %v again and failed %v, want %v and %v", tt.name, resent, failed, tt.resent, tt.failed)
		}
	}
}

func TestCallAfterARequestDoesNotWaitForItsLink(t *testing.T) {
	const oneWay = 100 * time.Millisecond
	distantSydney := func(w *world) {
		w.Delay = func(from, to perigee.NodeID) time.Duration {
			if from == "syd-1" || to == "syd-1" {
				return oneWay
			}
			return time.Millisecond
		}
	}
	inWorld(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3", "syd-1"}, distantSydney, func(w *world) {
		lobby, r := room("lobby", objectid.Anywhere), w.node("syd-1").routerOf("chat")
		w.check(w.await(w.send("fra-1", 1, lobby, "")).err)
		w.check(w.await(w.send("syd-1", 1, lobby, "")).err)
		time.Sleep(linkIdleTime + time.Second)
		r.mu.Lock()
		if r.linkLocked(r.lastCell).conn != nil {
			w.t.Error("an idle link is still open")
		}
		r.mu.Unlock()

		w.node("syd-1").OpenLink("chat")
		time.Sleep(time.Second)
		began := time.Now()
		c := w.await(w.send("syd-1", 1, lobby, ""))
		if took := c.ended.Sub(began); c.err != nil || took > 3*oneWay {
			w.t.Errorf("the call took %v: %v", took, c.err)
		}
	})
}
