package sandbox_test

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

func TestClientsAreNotLocalOnAnyListener(t *testing.T) {
	c, _ := newClient(t)
	for _, tt := range []struct{ listen, peer string }{
		{":80", sandbox.GatewayIPv4},
		{"127.0.0.1:80", sandbox.GatewayIPv4},
		{"[::1]:80", sandbox.GatewayIPv6},
	} {
		if _, err := os.Stat("/proc/net/tcp6"); err != nil && tt.peer == sandbox.GatewayIPv6 {
			continue
		}
		p := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "serve-peer "+tt.listen)
		outbound, err := p.Listen(sandbox.OutboundPort) // it must not get the server's replies
		must(t, err)
		defer outbound.Close()
		p.Ready()
		for range 3 {
			conn, err := p.Dial(t.Context(), 80)
			must(t, err)
			peer, err := io.ReadAll(conn)
			must(t, errors.Join(err, conn.Close()))
			host, _, _ := net.SplitHostPort(string(peer))
			wantLines(t, host, tt.peer)
		}
		if _, err := p.Dial(t.Context(), 81); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a closed port gives %v", err)
		}
		wantLines(t, fmt.Sprint(p.Ports(t.Context())), "[80] <nil>")
	}
}

func TestServerOnAllAddressesIsNotReachedAtTheLoopback(t *testing.T) {
	c, _ := newClient(t)
	for _, tt := range []struct{ command, local string }{
		{"serve-local :80", sandbox.ContainerIPv4},
		{"serve-local 127.0.0.1:80", "127.0.0.1"},
		{"serve-local6 [::]:80", sandbox.ContainerIPv6},
		{"serve-local6 [::1]:80", "::1"},
	} {
		if _, err := os.Stat("/proc/net/tcp6"); err != nil && strings.Contains(tt.local, ":") {
			continue
		}
		p := sandboxtest.NewProbe(t, c, sandbox.Spec{}, tt.command)
		outbound, err := p.Listen(sandbox.OutboundPort) // it must not get the connections
		must(t, err)
		defer outbound.Close()
		p.Ready()

		for range 3 {
			conn, err := p.Dial(t.Context(), 80)
			must(t, err)
			must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
			local, err := io.ReadAll(conn)
			must(t, errors.Join(err, conn.Close()))
			wantLines(t, string(local), net.JoinHostPort(tt.local, "80"))
		}
		if _, err := p.Dial(t.Context(), 81); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a closed port gives %v", err)
		}
	}
}

// A server may call itself at the local address of a request.
func TestConnectionToOwnAddressStaysInTheContainer(t *testing.T) {
	c, _ := newClient(t)
	p := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "spawn serve :81", "tunnel :80")
	outbound, err := p.Listen(sandbox.OutboundPort)
	must(t, err)
	defer outbound.Close()
	p.Ready()
	poll.Within(t, time.Minute, "the second server", func() bool {
		ports, _ := p.Ports(t.Context())
		return len(ports) == 2
	})

	conn, err := p.Dial(t.Context(), 80)
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	fmt.Fprintln(conn, sandbox.ContainerIPv4+":81")
	greeting, err := io.ReadAll(conn)
	must(t, err)
	wantLines(t, string(greeting), "hello")
}

// probeAs returns a layer in which the probe has another name.
func probeAs(t *testing.T, name string) []sandbox.Layer {
	return []sandbox.Layer{sandboxtest.Layer(t, sandboxtest.Entry{Header: tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: "/bin/probe"}})}
}

func TestImagesOwnInitIsProcess1(t *testing.T) {
	c, _ := newClient(t)
	s6 := []sandbox.Layer{sandboxtest.Layer(t, file("init", "exec s6-overlay-suexec"))}
	for _, tt := range []struct {
		spec sandbox.Spec
		want string
	}{
		{sandbox.Spec{Layers: probeAs(t, "init"), Args: []string{"/init", "first", "chroot /bin"}}, "true"},
		{sandbox.Spec{Layers: s6, Args: []string{"probe", "first"}}, "true"},
		{sandbox.Spec{Args: []string{"probe", "first", "echo init"}}, "false\ninit"},
	} {
		wantLines(t, sandboxtest.NewProbe(t, c, tt.spec).Run(), tt.want)
	}
}

func TestStopSignalPassesAShellWithoutATrap(t *testing.T) {
	c, info := newClient(t)
	if info.Runtime == "runsc" {
		t.Skip("needs kernel support: the service cannot see the processes of gVisor")
	}
	spec := sandbox.Spec{Layers: probeAs(t, "bin/sh"), Args: []string{"sh", "untrap", "call trap", "echo done"}}
	p := sandboxtest.NewProbe(t, c, spec).Ready()
	programs, err := p.Programs(t.Context())
	must(t, err)
	wantLines(t, strings.Join(programs, " "), "init sh probe")
	must(t, p.Signal(syscall.SIGTERM))
	wantLines(t, p.Wait().String(), "exit status 0")
	wantLines(t, p.Output(), "ready", "terminated", "done")

	spec.Args = []string{"sh", "spawn sleep", "trap"}
	p = sandboxtest.NewProbe(t, c, spec).Ready()
	must(t, p.Signal(syscall.SIGTERM))
	p.Wait()
	wantLines(t, p.Output(), "ready", "terminated")
}
