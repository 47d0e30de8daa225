// Command grpc runs grpc-go's interoperability tests through two gateways and prints the number of failures.
// One gateway runs the proxying function, and the other forwards to it. `make bench-grpc` installs the test
// client and server in bin/grpc.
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
	"github.com/perigee-edge/perigee/node/devcluster"
)

// interopCases lists the tests that need neither a cloud account nor a direct connection to the server.
var interopCases = []string{
	"empty_unary", "large_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream", "timeout_on_sleeping_server",
	"cancel_after_begin", "cancel_after_first_response", "status_code_and_message", "special_status_message", "custom_metadata",
	"unimplemented_method", "unimplemented_service", "rpc_soak", "channel_soak",
}

// caseTimeout is the timeout per test. It is generous, so that tests pass on a busy machine.
const caseTimeout = 60 * time.Second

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
	origin, end, err := startInteropServer(ctx)
	if err != nil {
		return err
	}
	defer end()
	admit, err := filepath.Abs("bin/perigee")
	if err != nil {
		return err
	}
	f, err := devcluster.Start(ctx, devcluster.Config{
		Dir:           filepath.Join(tmp, "fleet"),
		Regions:       []perigee.Region{"fra", "wdc"},
		Admit:         []string{admit, "admit"},
		NoLatency:     true,
		PlainHTTP:     true,
		OutboundAllow: []string{origin},
		Logger:        slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		return err
	}
	defer f.Close()
	// The client sends the name that it dials as the host, and localhost resolves without DNS.
	manifest := fmt.Sprintf("name = \"interop\"\nwasm = \"f.wasm\"\nnext = \"http://%s\"\n[[route]]\nhost = \"localhost\"\n[placement]\npin = [\"fra\"]\n", origin)
	if err := f.Deploy(ctx, manifest, devcluster.PassThroughModule); err != nil {
		return err
	}
	failed, trials := 0, 0
	for _, m := range f.Members() {
		_, port, err := net.SplitHostPort(m.Node().HTTPAddr())
		if err != nil {
			return err
		}
		for _, name := range interopCases {
			trials++
			if err := runCase(ctx, port, name); err != nil {
				failed++
				fmt.Printf("# %s at the gateway in %s: %v\n", name, m.Region(), err)
			}
		}
	}
	fmt.Printf("grpc_interop_failed %d\ngrpc_interop_failed_trials %d\n", failed, trials)
	return nil
}

// startInteropServer starts grpc-go's interoperability test server and returns its address.
func startInteropServer(ctx context.Context) (addr string, end func(), err error) {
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
	return "", nil, errors.New("the interop server is not listening after 10 s")
}

// runCase runs one case against a gateway on this machine.
func runCase(ctx context.Context, port, name string) error {
	ctx, cancel := context.WithTimeout(ctx, caseTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "bin/grpc/client", "-server_host", "localhost", "-server_port", port, "-test_case", name).CombinedOutput()
	if err != nil {
		lines := bytes.Split(bytes.TrimSpace(out), []byte("\n"))
		return fmt.Errorf("%w: %s", err, lines[len(lines)-1])
	}
	return nil
}
