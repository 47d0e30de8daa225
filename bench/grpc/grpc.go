// Command grpc has the public interop client of grpc-go (its folder interop) talk to its server through gateways: one
// that runs the function before that server, and one that is a hop away from it. It prints how many cases fail. The
// client and the server are expected in bin/grpc, as `make bench-grpc` installs them.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/devcluster"
)

// cases are those that need no account at a cloud, and no server that knows the client's connection.
var cases = []string{
	"empty_unary", "large_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream", "timeout_on_sleeping_server",
	"cancel_after_begin", "cancel_after_first_response", "status_code_and_message", "special_status_message", "custom_metadata",
	"unimplemented_method", "unimplemented_service", "rpc_soak", "channel_soak",
}

// caseTime is for one case, also on a busy machine.
const caseTime = 60 * time.Second

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	tmp, err := os.MkdirTemp("", "perigee-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	origin, end, err := serve(ctx)
	if err != nil {
		return err
	}
	defer end()
	admit, err := filepath.Abs("bin/perigee")
	if err != nil {
		return err
	}
	f, err := devcluster.Start(ctx, devcluster.Config{
		Dir: filepath.Join(tmp, "fleet"), Regions: []perigee.Region{"fra", "wdc"}, Admit: []string{admit, "admit"}, Near: true, Plain: true,
		OutboundAllow: []string{origin}, Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		return err
	}
	defer f.Close()
	// "localhost" needs no DNS, and the client asks for the name that it dials.
	manifest := fmt.Sprintf("name = \"interop\"\nwasm = \"f.wasm\"\nnext = \"http://%s\"\n[[route]]\nhost = \"localhost\"\n[placement]\npin = [\"fra\"]\n", origin)
	if err := f.Deploy(ctx, manifest, devcluster.Passes); err != nil {
		return err
	}
	failed, trials := 0, 0
	for _, m := range f.Members() {
		_, port, err := net.SplitHostPort(m.Node().HTTPAddr())
		if err != nil {
			return err
		}
		for _, name := range cases {
			trials++
			if err := try(ctx, port, name); err != nil {
				failed++
				fmt.Printf("# %s at the gateway in %s: %v\n", name, m.Region(), err)
			}
		}
	}
	fmt.Printf("grpc_interop_failed %d\ngrpc_interop_failed_trials %d\n", failed, trials)
	return nil
}

// serve starts the server and returns its address.
func serve(ctx context.Context) (addr string, end func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	addr = l.Addr().String()
	l.Close()
	_, port, _ := net.SplitHostPort(addr)
	c := exec.CommandContext(ctx, "bin/grpc/server", "-port", port)
	if err := c.Start(); err != nil {
		return "", nil, fmt.Errorf("%w: run `make bench-grpc`, which installs it", err)
	}
	end = func() { _ = c.Process.Kill(); _ = c.Wait() }
	for range 200 {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			return addr, end, conn.Close()
		}
		time.Sleep(50 * time.Millisecond)
	}
	end()
	return "", nil, errors.New("the interop server does not listen after 10 s")
}

// try runs one case against a gateway on this machine.
func try(ctx context.Context, port, name string) error {
	ctx, cancel := context.WithTimeout(ctx, caseTime)
	defer cancel()
	out, err := exec.CommandContext(ctx, "bin/grpc/client", "-server_host", "localhost", "-server_port", port, "-test_case", name).CombinedOutput()
	if err != nil {
		lines := bytes.Split(bytes.TrimSpace(out), []byte("\n"))
		return fmt.Errorf("%w: %s", err, lines[len(lines)-1])
	}
	return nil
}
