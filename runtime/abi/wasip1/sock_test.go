package wasip1_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
)

// TestSocketsSupportBlockingAndPolling uses a socket as a C program does.
func TestSocketsSupportBlockingAndPolling(t *testing.T) {
	const again, connrefused, inval, badf, notsup, mfile = 6, 14, 28, 8, 58, 33
	here, there := net.Pipe()
	taken := 0
	set := tcp.NewSet(func(_ context.Context, address string) (net.Conn, error) {
		if address != "db:1" {
			return nil, errors.New("no " + address)
		}
		return here, nil
	}, func(int64) bool { taken++; return taken == 1 })
	t.Cleanup(set.Close)
	g := newGuest(t, wasip1.Config{Connect: func(address string) *tcp.Socket { return set.Open(t.Context(), address) }})
	connect := func(address string) (fd uint64, e uint32) {
		ptr, n := g.put(address)
		g.want(0, "connect", ptr, n, 64)
		fd = uint64(g.u32(64))
		for range 2 { // wait until it is writable, and check that it stays so
			g.subscription(0, 7, 2, fd, 0, 0, 0)
			if got := g.poll(1); len(got) != 1 || got[0].user != 7 {
				t.Errorf("poll: %v", got)
			}
		}
		return fd, g.call("connected", fd, 8192, 100, 64)
	}
	fd, e := connect("db:1")
	if e != 0 {
		t.Fatalf("errno %d", e)
	}
	ptr, count := g.iovec(5)
	g.want(again, "fd_read", fd, ptr, count, 64)
	g.subscription(0, 7, 1, fd, 0, 0, 0)
	g.subscription(1, 8, 0, 1, 1000, 0, 0)
	if got := g.poll(2); len(got) != 1 || got[0].user != 8 {
		t.Errorf("nothing has come, and poll says %v", got)
	}
	go func() {
		_, _ = io.WriteString(there, "hello")
		b := make([]byte, 5)
		_, _ = io.ReadFull(there, b)
		_, _ = io.WriteString(there, strings.ToUpper(string(b)))
		there.Close()
	}()
	g.want(0, "fd_fdstat_set_flags", fd, 0) // calls block from now on
	if got := g.read(fd, 5); got != "hello" {
		t.Errorf("read %q", got)
	}
	g.want(0, "sock_send", fd, ptr, count, 0, 64)
	g.want(notsup, "sock_recv", fd, ptr, count, 1, 64, 72)
	g.want(0, "sock_recv", fd, ptr, count, 0, 64, 72)
	if got := string(g.bytes(8192, g.u32(64))); got != "HELLO" {
		t.Errorf("received %q", got)
	}
	if got := g.read(fd, 5); got != "" {
		t.Errorf("after the end: %q", got)
	}
	g.want(inval, "sock_shutdown", fd, 0)
	g.want(0, "sock_shutdown", fd, 2)
	g.want(notsup, "fd_renumber", fd, 1)
	if _, e := connect("db:2"); e != mfile { // there is memory for only one socket
		t.Errorf("errno %d", e)
	}
	g.want(0, "fd_close", fd)
	g.want(badf, "fd_close", fd)
	second, e := connect("db:2")
	if text := string(g.bytes(8192, g.u32(64))); e != connrefused || text != "no db:2" {
		t.Errorf("errno %d: %s", e, text)
	}
	if second == fd {
		t.Error("two sockets had one number")
	}
}
