package object

import (
	"fmt"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/host/socket"
)

type recordingPeer struct{ codes []int }

func (p *recordingPeer) Deliver(f mailbox.Frame) { p.codes = append(p.codes, f.Code) }

func TestOnlyCallsThatNoInstanceHasSeenAreSentAgain(t *testing.T) {
	for _, tt := range []struct {
		name    string
		replies []frame
		resent  []string
		failed  []int
	}{
		{"a lost connection", nil, []string{"4:call"}, []int{1, 2, 3}},
		{
			"the end of a term", []frame{{Frame: mailbox.Frame{Kind: mailbox.FrameRefused}, channel: 2}, {Frame: mailbox.Frame{Kind: frameGoodbye}, channel: 2}},
			[]string{"2:call", "2:more", "3:call", "4:call"}, []int{1},
		},
	} {
		l := &link{calls: map[uint64]*outgoingCall{}}
		first := &connection{link: l, out: newPipe(nil)}
		l.conn = first
		var callers [4]recordingPeer
		for i := range callers {
			l.dialing = i == 3 // which keeps the last call waiting
			call := l.open(&callHead{}, mailbox.Frame{Kind: mailbox.FrameCall, Data: []byte("call")}, &callers[i])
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
			resent = append(resent, fmt.Sprintf("%d:%s", f.channel, f.Data))
		}
		var failed []int
		for i, c := range callers {
			if slices.Equal(c.codes, []int{socket.CloseRestart}) {
				failed = append(failed, i+1)
			}
		}
		if !slices.Equal(resent, tt.resent) || !slices.Equal(failed, tt.failed) {
			t.Errorf("%s: sent %v again and failed %v, want %v and %v", tt.name, resent, failed, tt.resent, tt.failed)
		}
	}
}
