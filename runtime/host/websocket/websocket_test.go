package websocket

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// echoServer is a Conn that echoes each message, with the client's end of its connection. It must run in a synctest bubble.
type echoServer struct {
	*Conn
	client   net.Conn
	limit    int64
	reserved atomic.Int64
	writable atomic.Int32
	received atomic.Int32
	status   chan int
	done     chan struct{}
}

type pipeResponse struct{ net.Conn }

func (pipeResponse) Header() http.Header { return http.Header{} }
func (pipeResponse) WriteHeader(int)     {}

func serveEcho(t *testing.T, memory int64) *echoServer {
	client, server := net.Pipe()
	s := &echoServer{client: client, limit: memory, status: make(chan int, 1), done: make(chan struct{})}
	s.Conn = New(s, s)
	s.Next()
	go func() {
		defer close(s.done)
		defer server.Close()
		s.Serve(t.Context(), server, pipeResponse{server})
	}()
	t.Cleanup(func() {
		<-s.done
		time.Sleep(2 * pingInterval) // for the last timer
		if n := s.reserved.Load(); n != 0 {
			t.Errorf("%d bytes are still reserved", n)
		}
	})
	return s
}

func (s *echoServer) Message(m Message)         { s.received.Add(1); s.Send(m); s.Next() }
func (s *echoServer) Writable()                 { s.writable.Add(1) }
func (s *echoServer) Closed(code int, _ string) { s.status <- code }
func (s *echoServer) Release(n int64)           { s.reserved.Add(-n) }

func (s *echoServer) Reserve(n int64) bool {
	if s.reserved.Add(n) > s.limit {
		s.Release(n)
		return false
	}
	return true
}

// transcript describes what the server sends until it disconnects. It answers pings if asked to, and no close frame.
func (s *echoServer) transcript(t *testing.T, pong bool) (lines []string) {
	var d Decoder
	buf := make([]byte, 64<<10)
	for {
		n, err := s.client.Read(buf)
		if err != nil {
			return lines
		}
		err = d.Decode(buf[:n], func(op Opcode, payload []byte) {
			lines = append(lines, describe(op, payload))
			if op == OpPing && pong {
				_, _ = s.client.Write(Frame(OpPong, payload))
			}
		})
		if err != nil {
			t.Errorf("after %q: %v", lines, err)
			return lines
		}
	}
}

func describe(op Opcode, payload []byte) string {
	name := map[Opcode]string{OpText: "text", OpBinary: "binary", OpPing: "ping", OpPong: "pong"}[op]
	if code, _ := ParseClose(payload); op == OpClose {
		return fmt.Sprint("close ", code)
	}
	if len(payload) > 20 {
		return fmt.Sprintf("%s of %d", name, len(payload))
	}
	return fmt.Sprintf("%s %s", name, payload)
}

// masked returns a client's frame with the given first byte.
func masked(first byte, payload string) []byte {
	b := Frame(0, []byte(payload))
	body := b[len(b)-len(payload)-4:]
	b[0] = first
	copy(body, "\x37\xfa\x21\x3d")
	for i := range len(payload) {
		body[4+i] ^= body[i%4]
	}
	return b
}

func closeWith(code int, reason string) []byte {
	return masked(0x88, string(binary.BigEndian.AppendUint16(nil, uint16(code)))+reason)
}

// The cases follow the groups 1 to 7 of the Autobahn test suite. The client ends each with a normal close frame.
func TestFramingFollowsRFC6455(t *testing.T) {
	type frames = [][]byte
	hello, bye, violation := masked(0x81, "hello"), "close 1000", []string{"text hello", "close 1002"}
	cases := map[string]struct {
		send frames
		want []string
	}{
		"5.5.2 ping":                       {frames{masked(0x89, ""), masked(0x89, "\x00\xff")}, []string{"pong ", "pong \x00\xff", bye}},
		"5.5 largest ping":                 {frames{masked(0x89, strings.Repeat("p", 125))}, []string{"pong of 125", bye}},
		"5.5 oversized ping":               {frames{hello, masked(0x89, strings.Repeat("p", 126))}, violation},
		"5.5 fragmented ping":              {frames{hello, masked(0x09, "a"), masked(0x80, "b")}, violation},
		"5.5.3 unsolicited pong":           {frames{masked(0x8a, "x"), hello}, []string{"text hello", bye}},
		"5.1 unmasked frame":               {frames{hello, {0x81, 1, 'a'}}, violation},
		"5.4 fragments":                    {frames{masked(0x01, "a"), masked(0x00, ""), masked(0x80, "b")}, []string{"text ab", bye}},
		"5.4 ping between fragments":       {frames{masked(0x02, "a"), masked(0x89, "p"), masked(0x80, "b")}, []string{"pong p", "binary ab", bye}},
		"5.4 continuation without a start": {frames{hello, masked(0x80, "a")}, violation},
		"5.4 message inside a message":     {frames{hello, masked(0x01, "a"), masked(0x81, "b")}, violation},
		"8.1 character across fragments":   {frames{masked(0x01, "\xf0\x9f"), masked(0x80, "\x8c\x8d")}, []string{"text 🌍", bye}},
		"5.5.1 close without a code":       {frames{masked(0x88, "")}, []string{"close 1005"}},
		"5.5.1 close with one byte":        {frames{hello, masked(0x88, "a")}, violation},
		"5.5.1 longest reason":             {frames{closeWith(1000, strings.Repeat("r", 123))}, []string{bye}},
		"5.5.1 oversized reason":           {frames{hello, closeWith(1000, strings.Repeat("r", 124))}, violation},
		"5.5.1 invalid reason":             {frames{hello, closeWith(1000, "\xed\xa0\x80")}, []string{"text hello", "close 1007"}},
		"5.5.1 data after close":           {frames{closeWith(1001, ""), hello, masked(0x89, "")}, []string{"close 1001"}},
		"5.5.1 close inside a message":     {frames{masked(0x01, "a"), closeWith(1000, ""), masked(0x80, "b")}, []string{bye}},
	}
	add := func(name string, frame []byte, want ...string) {
		c := cases[name]
		c.send, c.want = frames{hello, frame}, append([]string{"text hello"}, want...)
		cases[name] = c
	}
	for _, n := range []int{0, 125, 126, 127, 65535, 65536, 200_000} {
		payload := strings.Repeat("*", n)
		add(fmt.Sprint("5.2 text of ", n), masked(0x81, payload), describe(OpText, []byte(payload)), bye)
		add(fmt.Sprint("5.2 binary of ", n), masked(0x82, payload), describe(OpBinary, []byte(payload)), bye)
	}
	for bits := byte(1); bits < 8; bits++ {
		add(fmt.Sprint("5.2 reserved bits ", bits), masked(0x81|bits<<4, "a"), "close 1002")
	}
	for _, op := range []byte{3, 4, 5, 6, 7, 11, 12, 13, 14, 15} {
		add(fmt.Sprint("5.2 reserved opcode ", op), masked(0x80|op, "a"), "close 1002")
	}
	for _, text := range []string{"\x80", "\xc0\xaf", "\xed\xa0\x80", "\xf4\x90\x80\x80", "\xe2\x82", "\xff"} {
		add(fmt.Sprintf("8.1 invalid text %x", text), masked(0x81, text), "close 1007")
	}
	for _, code := range []int{1000, 1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 3000, 3999, 4000, 4999} {
		add(fmt.Sprint("7.4 valid code ", code), closeWith(code, "reason"), fmt.Sprint("close ", code))
	}
	for _, code := range []int{0, 999, 1004, 1005, 1006, 1015, 1016, 1100, 2000, 2999, 5000} {
		add(fmt.Sprint("7.4 invalid code ", code), closeWith(code, ""), "close 1002")
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := serveEcho(t, 1<<30)
				go func() { _, _ = s.client.Write(append(bytes.Join(c.send, nil), closeWith(1000, "")...)) }()
				if got := s.transcript(t, false); !slices.Equal(got, c.want) {
					t.Errorf("got %q, want %q", got, c.want)
				}
				if got, want := fmt.Sprint("close ", <-s.status), c.want[len(c.want)-1]; got != want {
					t.Errorf("the receiver got %s, want %s", got, want)
				}
			})
		})
	}
}

func TestInvalidCloseFrameEndsTheConnectionWithoutWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := serveEcho(t, 1<<30), time.Now()
		go func() { _, _ = s.client.Write(closeWith(999, "")) }()
		if got := s.transcript(t, false); !slices.Equal(got, []string{"close 1002"}) || time.Since(began) > 0 {
			t.Errorf("got %q after %v", got, time.Since(began))
		}
	})
}

func TestMessageSizeIsLimited(t *testing.T) {
	for name, c := range map[string]struct {
		size   int
		memory int64
		want   []string
	}{
		"largest":       {MaxMessage, 1 << 30, []string{"binary of 33554432", "close 1000"}},
		"too large":     {MaxMessage + 1, 1 << 30, []string{"close 1009"}},
		"out of memory": {2 << 20, 1 << 20, []string{"close 1013"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := serveEcho(t, c.memory)
				go func() {
					_, _ = s.client.Write(Frame(OpBinary, make([]byte, c.size)))
					time.Sleep(time.Second)
					_, _ = s.client.Write(closeWith(1000, ""))
				}()
				if got := s.transcript(t, false); !slices.Equal(got, c.want) {
					t.Errorf("got %q, want %q", got, c.want)
				}
				if c.size > MaxMessage && s.received.Load() > 0 { // its echo would be refused with the same code
					t.Error("the function received the message")
				}
			})
		})
	}
}

func TestSlowReaderIsClosedWithPolicyViolation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serveEcho(t, 1<<30)
		synctest.Wait()
		var results []SendResult
		for data := make([]byte, 600<<10); len(results) < 100; {
			results = append(results, s.Send(Message{Data: data}))
		}
		if got := slices.Compact(results); !slices.Equal(got, []SendResult{Sent, Full, Closed}) {
			t.Errorf("results: %v", got)
		}
		if code := <-s.status; code != CloseTooSlow || s.reserved.Load() > 1<<20 {
			t.Errorf("code %d, with %d bytes reserved", code, s.reserved.Load())
		}
		if got := s.transcript(t, false); !slices.Equal(got, []string{"binary of 614400", "close 1008"}) {
			t.Errorf("got %q", got)
		}
	})
}

// sharedBudget is a Gauge over the budget of an echoServer.
type sharedBudget struct{ *echoServer }

func (b sharedBudget) Free() int64 { return b.limit - b.reserved.Load() }

func TestSlowReadersLeaveMemoryForOtherClients(t *testing.T) {
	budget, data := sharedBudget{&echoServer{limit: 100 << 20}}, make([]byte, 100<<10)
	var slow []*echoServer
	for range 50 {
		s := &echoServer{status: make(chan int, 1)}
		s.Conn = New(s, budget)
		slow = append(slow, s)
	}
	for round := range 200 {
		for _, s := range slow {
			if s.Send(Message{Data: data}); budget.Free() < 10<<20 {
				t.Fatalf("%d bytes are free in round %d", budget.Free(), round)
			}
		}
	}
	for _, s := range slow {
		if code := <-s.status; code != CloseTooSlow {
			t.Errorf("code %d", code)
		}
	}
}

func TestSenderIsToldWhenTheQueueHasRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serveEcho(t, 1<<30)
		if s.Send(Message{Data: make([]byte, 2<<20)}) != Full {
			t.Error("the queue is not full")
		}
		s.Close(4000, "")
		if got := s.transcript(t, false); !slices.Equal(got, []string{"binary of 2097152", "close 4000"}) || s.writable.Load() != 1 {
			t.Errorf("got %q and %d calls of Writable", got, s.writable.Load())
		}
	})
}

func TestStalledReaderIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serveEcho(t, 1<<30)
		s.Send(Message{Data: []byte("unread")})
		if code := <-s.status; code != CloseAbnormal {
			t.Errorf("code %d", code)
		}
	})
}

func TestPingsKeepOnlyRespondingPeers(t *testing.T) {
	for pong, want := range map[bool]int{true: 20, false: 2} {
		synctest.Test(t, func(t *testing.T) {
			s := serveEcho(t, 1<<30)
			defer time.AfterFunc(20*pingInterval+time.Second, s.Abort).Stop()
			if got := s.transcript(t, pong); len(got) != want || <-s.status != CloseAbnormal {
				t.Errorf("with pongs %t: got %q, want %d pings", pong, got, want)
			}
		})
	}
}

func TestDisconnectIsAbnormalClosure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serveEcho(t, 1<<30)
		_, _ = s.client.Write(masked(0x81, "cut off")[:8])
		s.client.Close()
		if code := <-s.status; code != CloseAbnormal {
			t.Errorf("code %d", code)
		}
	})
}

func FuzzDecoderIgnoresHowTheStreamIsSplit(f *testing.F) {
	f.Add([]byte("\x01\x01a\x89\x00\x80\x7e\x00\x02bc\x88\x02\x03\xe8"))
	f.Add([]byte("\x82\x7f\xff\x00\x00\x00\x00\x00\x00\x01"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		decode := func(size int) string {
			var d Decoder
			var out strings.Builder
			for part := range slices.Chunk(stream, size) {
				if err := d.Decode(part, func(op Opcode, p []byte) { fmt.Fprintf(&out, "%d %q\n", op, p) }); err != nil {
					_, _ = io.WriteString(&out, err.Error())
					break
				}
			}
			return out.String()
		}
		if whole, bytewise := decode(len(stream)+1), decode(1); whole != bytewise {
			t.Errorf("whole: %s\nbytewise: %s", whole, bytewise)
		}
	})
}

func FuzzCloseCheckIgnoresHowTheStreamIsSplit(f *testing.F) {
	f.Add(slices.Concat(masked(0x82, strings.Repeat("\x88", 200)), closeWith(1000, "é"), masked(0x81, "late")))
	f.Add([]byte("\x82\x7f\x00\x00\x00\x00\x00\x00\x00\x01\x88\x88\x03\x03\xe8\xff"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		pass := func(r io.Reader) string {
			var c closeCheck
			var out []byte
			for buf := make([]byte, 4<<10); ; {
				n, err := c.read(r, buf)
				if out = append(out, buf[:n]...); err != nil {
					return fmt.Sprintf("%q, %v", out, err)
				}
			}
		}
		if whole, bytewise := pass(bytes.NewReader(stream)), pass(iotest.OneByteReader(bytes.NewReader(stream))); whole != bytewise {
			t.Errorf("whole: %s\nbytewise: %s", whole, bytewise)
		}
	})
}
