package handover

import (
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

// packets returns one packet of each kind, with a prefix in the connection ID.
func packets(m ConnIDPrefix) map[string][]byte {
	return map[string][]byte{
		"short": append(append([]byte{0x40}, m[:]...), "rest of the packet"...),
		"long":  append(append([]byte{0xc0, 0, 0, 0, 1, 8}, m[:]...), "rest of the packet"...),
	}
}

// Packets for two processes arrive at one port with two sockets.
func TestPacketsOnSharedPortReachProcessThatOwnsConnection(t *testing.T) {
	for _, addr := range []string{"127.0.0.1:0", "[::]:0"} {
		first, err := net.ListenPacket("udp", addr)
		if err != nil {
			t.Fatal(err)
		}
		old, young := NewConnIDPrefix(), NewConnIDPrefix()
		refused := func(when string) {
			t.Helper()
			share := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return setReusePort(c, 1) }} // as another node run by the same user might
			if c, err := share.ListenPacket(t.Context(), "udp", first.LocalAddr().String()); err == nil {
				c.Close()
				t.Errorf("%s: a stranger got the port", when)
			}
		}
		refused("at first")
		for range 2 { // the second round is an upgrade of the upgraded process
			second, err := OpenSharedPort(first, Steering{Prefix: young})
			if err != nil {
				t.Fatal(err)
			}
			check := func(when string, want map[string]net.PacketConn) {
				t.Helper()
				for who, m := range map[string]ConnIDPrefix{"old": old, "young": young, "nobody": {1, 2, 3, 4}} {
					for kind, b := range packets(m) {
						arrives(t, when+": "+who+", "+kind, b, first, second, want[who])
					}
				}
				arrives(t, when+": membership", []byte{1, 2, 3, 4, 5, 6, 7, 8, 9}, first, second, second)
				arrives(t, when+": too short", []byte{0xc0, 1}, first, second, first)
			}
			if err := Steer(first, Steering{Prefix: young, NonQUICToFirstSocket: true}); err != nil {
				t.Fatal(err)
			}
			arrives(t, "membership while it prepares", []byte{1, 2, 3, 4, 5, 6, 7, 8, 9}, first, second, first)
			if err := Steer(first, Steering{Prefix: young}); err != nil {
				t.Fatal(err)
			}
			check("before", map[string]net.PacketConn{"old": first, "young": second, "nobody": first})
			if err := Steer(first, Steering{Prefix: old, MatchingToFirstSocket: true}); err != nil {
				t.Fatal(err)
			}
			check("after", map[string]net.PacketConn{"old": first, "young": second, "nobody": second})
			first.Close()
			first, old, young = second, young, NewConnIDPrefix()
			if err := StopSharingPort(first); err != nil {
				t.Fatal(err)
			}
			for who, m := range map[string]ConnIDPrefix{"old": old, "young": young} {
				for kind, b := range packets(m) {
					arrives(t, "alone: "+who+", "+kind, b, nil, first, first)
				}
			}
			refused("with one socket again")
		}
		first.Close()
	}
}

// Consecutive upgrades open second sockets while packets of a connection arrive. No new socket may receive one.
func TestSecondSocketOnPortGetsNoPacketsOfExistingConnections(t *testing.T) {
	first, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr, old := first.LocalAddr().String(), NewConnIDPrefix()
	stop, stopped := make(chan struct{}), make(chan struct{})
	defer func() { close(stop); <-stopped }()
	go func() {
		defer close(stopped)
		var conns []net.Conn // the kernel distributes packets by source address
		for range 8 {
			if c, err := net.Dial("udp", addr); err == nil {
				defer c.Close()
				conns = append(conns, c)
			}
		}
		for b := packets(old)["short"]; ; {
			for _, c := range conns {
				_, _ = c.Write(b) // there may be no listener at this moment
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	}()
	for range 100 {
		for upgrade := range 2 {
			second, err := OpenSharedPort(first, Steering{Prefix: NewConnIDPrefix(), NonQUICToFirstSocket: true})
			if err != nil {
				t.Fatal(err)
			}
			_ = second.SetReadDeadline(time.Now().Add(time.Millisecond))
			if n, _, err := second.ReadFrom(make([]byte, 100)); err == nil {
				t.Fatalf("upgrade %d: the second socket got a packet of %d bytes of the first one's connection", upgrade+1, n)
			}
			if err := Steer(first, Steering{Prefix: old, MatchingToFirstSocket: true}); err != nil {
				t.Fatal(err)
			}
			first.Close()
			first = second
		}
		first.Close()
		if first, err = net.ListenPacket("udp", addr); err != nil {
			t.Fatal(err)
		}
	}
	first.Close()
}

// arrives sends a packet and checks which socket receives it.
func arrives(t *testing.T, what string, b []byte, first, second, want net.PacketConn) {
	t.Helper()
	_, port, _ := net.SplitHostPort(second.LocalAddr().String())
	c, err := net.Dial("udp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write(b); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 100)
	_ = want.SetReadDeadline(time.Now().Add(time.Minute))
	if n, _, err := want.ReadFrom(got); err != nil || string(got[:n]) != string(b) {
		t.Fatalf("%s: %q, %v", what, got[:n], err)
	}
	for _, other := range []net.PacketConn{first, second} {
		if other == nil || other == want {
			continue
		}
		_ = other.SetReadDeadline(time.Now())
		if _, _, err := other.ReadFrom(got); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s came to the other socket: %v", what, err)
		}
	}
}
