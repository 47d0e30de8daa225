package object

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// wire is one direction of a link, whose streams a test moves frame by frame.
type wire struct {
	t    *testing.T
	pipe *pipe
	bulk *bulkStream
	to   *assembler

	received []frame
	ended    bool
}

func newWire(t *testing.T) *wire {
	w := &wire{t: t, pipe: newPipe(nil)}
	w.pipe.splitLargeFrames()
	w.bulk, w.to = newBulkStream(w.pipe), newAssembler(w)
	w.bulk.encoded = nil
	return w
}

func (w *wire) receive(f frame) {
	if f.Kind != frameHeld {
		w.received = append(w.received, f)
	}
}

func (w *wire) end() { w.ended = true }

func (w *wire) attach() {
	w.bulk.attach()
	w.to.countBulkStreams(1)
}

// moveMain moves one frame of the main stream, and reports whether there was any.
func (w *wire) moveMain() bool {
	w.pipe.encode(1)
	return w.move(&w.pipe.encoded)
}

func (w *wire) moveBulk() bool { return w.bulk.encode() == nil && w.move(&w.bulk.encoded) }

func (w *wire) move(encoded *[]byte) bool {
	if len(*encoded) == 0 {
		return false
	}
	f, err := readFrame(bufio.NewReader(bytes.NewReader(*encoded)))
	if err == nil {
		err = w.to.take(f)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	*encoded = nil
	return true
}

func drain(move func() bool) {
	for move() {
	}
}

// expect compares the channels of the frames that have arrived since the last call.
func (w *wire) expect(channels ...uint64) {
	w.t.Helper()
	var got []uint64
	for _, f := range w.received {
		got = append(got, f.channel)
	}
	if !slices.Equal(got, channels) {
		w.t.Fatalf("frames of the channels %v arrived, want %v", got, channels)
	}
	w.received = nil
}

func message(channel uint64, data []byte) frame {
	return frame{Frame: mailbox.Frame{Kind: mailbox.FrameMessage, Data: data}, channel: channel}
}

func opening(channel uint64, caller int, object byte, data []byte) frame {
	return frame{mailbox.Frame{Kind: mailbox.FrameCall, Code: caller, Data: data}, channel, &callHead{id: [32]byte{object}}}
}

func TestLargeFrameDelaysOnlyItsOwnSequence(t *testing.T) {
	t.Parallel()
	w, small := newWire(t), func() []byte { return []byte("small") }
	w.attach()
	for _, f := range []frame{
		message(1, make([]byte, 1<<20)),
		message(1, small()),
		message(2, small()),
		opening(3, 100, 'a', make([]byte, 2<<20)),
		message(3, small()),
		opening(4, 100, 'a', small()),
		opening(5, 100, 'b', small()), // another object
		opening(6, 200, 'a', small()), // another caller
		message(7, make([]byte, 2*partBytes)),
	} {
		w.pipe.push(f)
	}
	drain(w.moveMain)
	w.expect(2, 5, 6)
	for range 2 * 3 { // two turns for each payload
		w.moveBulk()
	}
	w.expect(7)
	drain(w.moveBulk)
	w.expect(1, 1, 3, 3, 4)
}

func TestBacklogOfSmallerFramesMovesToTheBulkStream(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	w.attach()
	for range 100 {
		w.pipe.push(message(1, make([]byte, maxInlineBytes)))
	}
	if w.pipe.bytes > 3*backlogBytes {
		t.Errorf("%d bytes wait in the main stream", w.pipe.bytes)
	}
}

func TestFramesKeepTheirOrderHoweverTheStreamsInterleave(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		random, w := rand.New(rand.NewPCG(seed, 0)), newWire(t)
		content := rand.NewChaCha8([32]byte{byte(seed)})
		var sent []frame
		var channels uint64
		var data []byte
		for step := range 300 {
			if step == int(seed)*12 { // for some seeds, never
				w.attach()
			}
			if data == nil || random.IntN(4) > 0 { // otherwise it is a broadcast
				data = make([]byte, []int{0, 10, 3000, maxInlineBytes + 1, 50_000}[random.IntN(5)])
				content.Read(data)
			}
			f := message(1+random.Uint64N(channels+1), data)
			if f.channel > channels || random.IntN(5) == 0 {
				channels++
				f = opening(channels, 1+random.IntN(2), byte(random.IntN(2)), data)
			}
			sent = append(sent, f)
			w.pipe.push(f)
			for range random.IntN(5) {
				[]func() bool{w.moveMain, w.moveBulk}[random.IntN(2)]()
			}
		}
		drain(w.moveBulk)
		drain(w.moveMain)
		bySequence := func(frames []frame) map[sequence][]frame {
			all := map[sequence][]frame{}
			for _, f := range frames {
				all[f.sequence()] = append(all[f.sequence()], f)
				if f.Opens() {
					all[sequence{channel: f.channel}] = append(all[sequence{channel: f.channel}], f)
				}
			}
			return all
		}
		if !reflect.DeepEqual(bySequence(sent), bySequence(w.received)) {
			t.Fatalf("seed %d: %d of %d frames arrived, or their order or data differs", seed, len(w.received), len(sent))
		}
		if a := w.to; a.bytes != 0 || len(a.tails)+len(a.payloads) != 0 || w.pipe.bytes+w.pipe.payloads.bytes != 0 {
			t.Fatalf("seed %d: %d bytes, %d sequences and %d payloads remain", seed, a.bytes, len(a.tails), len(a.payloads))
		}
	}
}

func TestLargeBroadcastIsOnePayload(t *testing.T) {
	t.Parallel()
	w, data := newWire(t), make([]byte, 1<<20)
	for channel := range uint64(3) {
		w.pipe.push(message(channel+1, data))
	}
	if w.pipe.payloads.bytes != len(data) {
		t.Errorf("the payloads have %d bytes", w.pipe.payloads.bytes)
	}
	drain(w.moveMain)
	w.expect(1, 2, 3)
}

func TestLinkEndsAfterItsLastPayload(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	w.attach()
	w.pipe.push(message(1, make([]byte, 1<<20)))
	w.pipe.push(frame{Frame: mailbox.Frame{Kind: frameGoodbye}, channel: 2})
	w.pipe.Close()
	drain(w.moveMain)
	w.to.endMain(io.EOF)
	w.expect()
	drain(w.moveBulk)
	w.expect(1, 2)
	if err := w.bulk.encode(); !w.ended || err != io.EOF {
		t.Errorf("the receiver has ended: %t; the bulk stream: %v", w.ended, err)
	}
}

func TestBrokenBulkStreamEndsTheLinkOnlyIfPartsMayBeLost(t *testing.T) {
	t.Parallel()
	for _, used := range []bool{false, true} {
		w := newWire(t)
		w.attach()
		w.pipe.push(message(1, make([]byte, 1<<20)))
		if used {
			_ = w.bulk.encode() // this part never arrives
		}
		w.bulk.Close()
		w.to.countBulkStreams(-1)
		drain(w.moveMain)
		if w.pipe.closed {
			w.to.endMain(io.EOF)
		}
		if w.ended != used || (len(w.received) == 0) != used {
			t.Errorf("used is %t: %d frames arrived, and ended is %t", used, len(w.received), w.ended)
		}
	}
}

func TestBulkStreamWakesForPartsAndForTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipe(nil)
		p.splitLargeFrames()
		var received frameList
		bulk, in := newBulkStream(p), newInbound(p, &received)
		bulk.attach()
		go in.deliver()
		go in.deliverParts(bulk)
		synctest.Wait()
		sent := message(1, bytes.Repeat([]byte("abc"), 1<<18))
		p.push(sent)
		synctest.Wait()
		if !reflect.DeepEqual(received, frameList{sent}) {
			t.Errorf("%d frames arrived", len(received))
		}
		p.Close()
		synctest.Wait()
		if !in.assembler.ended || in.assembler.bulkStreams != 0 {
			t.Error("the streams are still open")
		}
	})
}

func TestOvertakenCallIsRefusedWhenTheTermEnds(t *testing.T) {
	t.Parallel()
	s, w := &session{out: newPipe(nil)}, newWire(t)
	w.to = newAssembler(s)
	w.attach()
	w.pipe.push(opening(1, 100, 'a', make([]byte, 1<<20)))
	drain(w.moveMain)
	s.last = 2 // a later call was admitted
	s.sayGoodbye()
	var got string
	for _, f := range s.out.frames {
		got += fmt.Sprint(f.Kind, f.channel, ";")
	}
	if want := fmt.Sprint(mailbox.FrameRefused, 1, ";") + fmt.Sprint(frameGoodbye, 2, ";"); got != want {
		t.Errorf("the session sent %s, want %s", got, want)
	}
}

func FuzzAssemblerTakesAnyFrames(f *testing.F) {
	p := newPipe(nil)
	p.splitLargeFrames()
	p.push(opening(1, 1, 'a', make([]byte, maxInlineBytes+1)))
	p.push(message(1, []byte("next")))
	p.Close()
	valid, _ := io.ReadAll(p) // a pipe does not fail
	f.Add(valid)
	f.Add(appendFrame(nil, frame{Frame: mailbox.Frame{Kind: framePart, Code: -1, Data: []byte("part")}}))
	f.Fuzz(func(t *testing.T, data []byte) {
		w := &wire{}
		in := newInbound(bytes.NewReader(data), w)
		in.deliver()
		if !w.ended || in.assembler.bytes < 0 {
			t.Errorf("ended is %t, with %d bytes held", w.ended, in.assembler.bytes)
		}
	})
}
