package object

import (
	"bufio"
	"bytes"
	"io"
	"reflect"
	"testing"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

func FuzzFramesSurviveEncoding(f *testing.F) {
	f.Add(appendFrame(nil, frame{mailbox.Frame{Kind: mailbox.FrameCall, Text: true, Data: []byte("call")}, 300, &callHead{"Room", [32]byte{1}, "hall", "id", "fra", "syd", &tracing.Parent{Span: [8]byte{1}}, "oc", &objectdb.Placement{Reason: "hint", Fixed: true}, new(uint16(0)), trip{}, nil}}))
	f.Add(appendFrame(nil, frame{Frame: mailbox.CloseFrame(websocket.CloseRestart, "reason"), channel: 1}))
	f.Fuzz(func(t *testing.T, data []byte) {
		first, err := readFrame(bufio.NewReader(bytes.NewReader(data)))
		if err != nil {
			return
		}
		if second, err := readFrame(bufio.NewReader(bytes.NewReader(appendFrame(nil, first)))); err != nil || !reflect.DeepEqual(first, second) {
			t.Errorf("%+v became %+v, %v", first, second, err)
		}
	})
}

func TestCallKeepsItsClientRegionAndTrace(t *testing.T) {
	trace := &tracing.Parent{Trace: [16]byte{1, 15: 2}, Span: [8]byte{3, 7: 4}}
	for _, head := range []*callHead{{id: objectdb.ID{7}}, {id: objectdb.ID{7}, client: "syd", hint: "oc", trace: trace}} {
		encoded := appendFrame(nil, frame{mailbox.Frame{Kind: mailbox.FrameCall}, 1, head})
		got, err := readFrame(bufio.NewReader(bytes.NewReader(encoded)))
		if err != nil || !reflect.DeepEqual(got.head, head) {
			t.Errorf("read %+v, %v, want %+v", got.head, err, head)
		}
	}
}

type frameList []frame

func (l *frameList) receive(f frame) { *l = append(*l, f) }
func (l *frameList) end()            {}

func TestBroadcastCrossesTheNetworkOnce(t *testing.T) {
	p, large := newPipe(nil), bytes.Repeat([]byte("x"), 1<<20)
	var sent, received frameList
	send := func(data []byte) {
		sent.receive(frame{Frame: mailbox.Frame{Kind: mailbox.FrameMessage, Text: len(sent)%2 == 0, Data: data}, channel: uint64(len(sent))})
		p.push(sent[len(sent)-1])
	}
	for range maxPipeBytes/len(large) + 10 {
		send(large)
	}
	p.push(heartbeat)
	for _, data := range [][]byte{large, large, large[:5], {}, {}, []byte("other"), large[:5]} {
		send(data)
	}
	p.Close()
	wire, _ := io.ReadAll(p) // a pipe does not fail
	newInbound(bytes.NewReader(wire), &received).deliver()
	if len(wire) > 3*len(large) || !reflect.DeepEqual(sent, received) {
		t.Errorf("%d of %d frames arrived in %d bytes", len(received), len(sent), len(wire))
	}
}

func TestOneFunctionCannotUseUpTheMemoryForMessages(t *testing.T) {
	s := &Service{messages: messageBudget{limit: 100}, budgets: map[string]*messageBudget{}}
	for s.budgetOf("greedy").Reserve(1) {
	}
	if other := s.budgetOf("other"); other.Reserve(26) || !other.Reserve(25) || other.used.Load() != 25 {
		t.Errorf("the other function has %d bytes, and all have %d", other.used.Load(), s.messages.used.Load())
	}
	if s.budgetOf("greedy").Release(75); s.messages.used.Load() != 25 {
		t.Errorf("%d bytes are reserved", s.messages.used.Load())
	}
}
