package handover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

// TestMain also acts as the successor, because the test starts its own binary.
func TestMain(m *testing.M) {
	p, err := Inherit()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(3)
	}
	if p == nil {
		os.Exit(m.Run())
	}
	if err := succeed(p, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(4)
	}
}

// stallTimeout is long enough that a pause on a busy machine does not look like a lack of progress.
const stallTimeout = 4 * time.Second

// succeed plays the successor. It serves one connection on the listener, and exits after its predecessor.
func succeed(p *Predecessor, how string) error {
	if how == "unprepared" {
		return nil
	}
	if err := p.AwaitRelease(); err != nil {
		return err
	}
	switch how {
	case "unready":
		return nil
	case "gives up":
		p.ReportFailure(errors.New("my disk is full"))
	case "loads": // keeps making progress for longer than the stall timeout
		const steps = 45
		for i := range steps {
			if err := p.ReportProgress(i, steps); err != nil {
				return err
			}
			time.Sleep(stallTimeout / 40)
		}
	case "stuck":
		for i := range 4 {
			if err := p.ReportProgress(i, 9); err != nil {
				return err
			}
		}
		time.Sleep(time.Minute) // it is killed earlier
	}
	l := p.Listener("web")
	if l == nil || p.Listener("web") != nil || p.PacketConn("none") != nil {
		return fmt.Errorf("listener: %v", l)
	}
	if err := p.Ready(); err != nil {
		return err
	}
	c, err := l.Accept()
	if err != nil {
		return err
	}
	fmt.Fprintf(c, "%x %x %s %s", p.PredecessorPrefix, p.SuccessorPrefix, p.PreviousError, os.Getenv(predecessorFDEnv))
	p.AwaitExit(context.Background())
	return c.Close()
}

func start(t *testing.T, how string) (*Successor, net.Listener, Offer) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	offer := Offer{PredecessorPrefix: NewConnIDPrefix(), SuccessorPrefix: NewConnIDPrefix(), PreviousError: "none yet", WaitsForProgress: true}
	s, err := Start(os.Args[0], []string{how}, offer, map[string]any{"web": l})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Kill)
	return s, l, offer
}

// The old process passes on its listener and closes its own copy. Clients must not notice.
func TestListenerIsHandedOverWithoutInterruption(t *testing.T) {
	s, l, offer := start(t, "well")
	if err := s.AwaitPrepared(10 * time.Second); err != nil {
		t.Fatal(err)
	}
	if err := s.SignalRelease(); err != nil {
		t.Fatal(err)
	}
	if err := s.AwaitReady(10 * time.Second); err != nil {
		t.Fatal(err)
	}
	l.Close()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	b := make([]byte, 100)
	n, _ := c.Read(b)
	if want := fmt.Sprintf("%x %x none yet ", offer.PredecessorPrefix, offer.SuccessorPrefix); string(b[:n]) != want {
		t.Errorf("got %q, want %q", b[:n], want)
	}
	s.channel.conn.Close() // as if this process had exited
	if _, err := io.ReadAll(c); err != nil {
		t.Error(err)
	}
	<-s.done
	if s.err != nil {
		t.Error(s.err)
	}
}

func TestEarlyExitOfSuccessorIsReported(t *testing.T) {
	s, _, _ := start(t, "unprepared")
	if err := s.AwaitPrepared(10 * time.Second); err == nil || !strings.Contains(err.Error(), "the new process exited") {
		t.Errorf("unprepared: %v", err)
	}
	s, l, _ := start(t, "unready")
	if err := s.AwaitPrepared(10 * time.Second); err != nil {
		t.Fatal(err)
	}
	if err := s.SignalRelease(); err != nil {
		t.Fatal(err)
	}
	if err := s.AwaitReady(10 * time.Second); err == nil || !strings.Contains(err.Error(), "the new process exited") {
		t.Errorf("unready: %v", err)
	}
	go func() {
		if c, err := net.Dial("tcp", l.Addr().String()); err == nil {
			c.Close()
		}
	}()
	if c, err := l.Accept(); err != nil { // this process keeps serving
		t.Error(err)
	} else {
		c.Close()
	}
	s, _, _ = start(t, "well")
	if err := s.AwaitPrepared(10 * time.Second); err != nil {
		t.Fatal(err)
	}
	if err := s.AwaitReady(time.Millisecond); err == nil || !strings.Contains(err.Error(), "within 1ms") {
		t.Errorf("slow: %v", err)
	}
	if _, err := Start("/does/not/exist", nil, Offer{}, nil); err == nil {
		t.Error("started nothing")
	}
	if _, err := Start(os.Args[0], []string{"well"}, Offer{}, map[string]any{"odd": 1}); err == nil || !strings.Contains(err.Error(), "no file descriptor") {
		t.Errorf("odd socket: %v", err)
	}
}

func TestAwaitReadyWaitsWhileSuccessorMakesProgress(t *testing.T) {
	for how, c := range map[string]struct {
		stall time.Duration
		want  string // "" = it becomes ready
	}{
		"loads":    {stallTimeout, ""},
		"stuck":    {stallTimeout, "no progress within 4s: 3 of 9"},
		"gives up": {time.Minute, "my disk is full"},
	} {
		t.Run(how, func(t *testing.T) {
			s, _, _ := start(t, how)
			t.Parallel() // after the start, so that no process inherits the socket of another
			err := s.AwaitPrepared(time.Minute)
			if err == nil {
				err = s.SignalRelease()
			}
			if err == nil {
				err = s.AwaitReady(c.stall)
			}
			if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
				t.Errorf("%v, want %q", err, c.want)
			}
			s.Terminate(time.Minute)
		})
	}
}
