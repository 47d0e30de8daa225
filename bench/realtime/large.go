//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	largeDir   = "bench/realtime/testdata/large"
	largeBytes = 8 << 20
)

// measureLarge times echoes between Sydney and rooms in Frankfurt while one room sends or receives a large message.
func (b *bench) measureLarge(ctx context.Context, dir string) error {
	sydney, stop, err := b.startDistantRooms(ctx, dir)
	if err != nil {
		return err
	}
	defer stop()
	var conns [3]*websocket.Conn // the large room, another room, and one of another function
	for i, url := range []string{"wss://large.localhost/board", "wss://large.localhost/quiet", "wss://other.localhost/quiet"} {
		if err := await(ctx, func() (err error) { conns[i], err = dialFromSydney(ctx, sydney, url); return err }); err != nil {
			return err
		}
		defer conns[i].CloseNow()
	}
	size, data := []byte(strconv.Itoa(largeBytes)), make([]byte, largeBytes)
	for _, direction := range []struct {
		name     string
		transfer func() error
	}{
		{"download", func() error { return ask(ctx, conns[0], websocket.MessageText, size, data) }},
		{"upload", func() error { return ask(ctx, conns[0], websocket.MessageBinary, data, size) }},
	} {
		var ratios []float64
		var transfers, echoes []time.Duration
		for range b.scaled(5) {
			began := time.Now()
			slowest, err := slowestEchoes(ctx, direction.transfer, conns[1:])
			if err != nil {
				return fmt.Errorf("%s: %w", direction.name, err)
			}
			ratios = append(ratios, float64(slowest[0])/float64(slowest[1]))
			transfers, echoes = append(transfers, time.Since(began)), append(echoes, slowest[0])
		}
		printFigure("large_"+direction.name+"_first_ms", transfers[0].Seconds()*1000)
		printFigure("large_"+direction.name+"_p50_ms", stats.Median(transfers).Seconds()*1000)
		printFigure("echo_beside_"+direction.name+"_max_ms", slices.Max(echoes).Seconds()*1000)
		printFigure("echo_beside_"+direction.name+"_vs_other_function", slices.Max(ratios))
	}
	return nil
}

// startDistantRooms deploys the program as two functions whose primary is in Frankfurt. It returns the HTTPS address in Sydney.
func (b *bench) startDistantRooms(ctx context.Context, dir string) (sydney string, stop func(), err error) {
	command := func(args ...string) *exec.Cmd {
		c := exec.CommandContext(ctx, b.program, args...)
		c.Env = append(c.Environ(), "PERIGEE_HOME="+filepath.Join(dir, "home"))
		return c
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return "", nil, err
	}
	defer log.Close()
	dev := command("--json", "dev", "--regions", "fra,syd", "--port", "0", "--listen", b.host+":0", largeDir)
	dev.Stderr = log
	out, err := dev.StdoutPipe()
	if err == nil {
		err = dev.Start()
	}
	if err != nil {
		return "", nil, err
	}
	stop = func() { _ = dev.Process.Signal(os.Interrupt); _ = dev.Wait() }
	var info struct{ Nodes []struct{ ID, HTTPS string } }
	for d := json.NewDecoder(out); err == nil && len(info.Nodes) < 2; {
		err = d.Decode(&info)
	}
	if err == nil {
		err = serve.Run(command("--context", "dev", "deploy", "--rollout", "all", "--name", "other", largeDir))
	}
	for _, name := range []string{"large", "other"} {
		if err == nil {
			err = await(ctx, func() error { return serve.Run(command("--context", "dev", "state", "move", name, info.Nodes[0].ID)) })
		}
	}
	if err != nil {
		stop()
		return "", nil, err
	}
	return info.Nodes[1].HTTPS, stop, nil
}

// dialFromSydney fails unless the Worker has run in Sydney too, so that the messages take the link to the objects.
func dialFromSydney(ctx context.Context, sydney, url string) (*websocket.Conn, error) {
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // the server is a local child process
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, sydney)
		},
	}}
	conn, resp, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		return nil, err
	}
	if receipt := resp.Header.Get("Perigee-Receipt"); !strings.Contains(receipt, " region=syd") {
		_ = conn.CloseNow()
		return nil, fmt.Errorf("%s did not run in Sydney: %s", url, receipt)
	}
	conn.SetReadLimit(largeBytes)
	return conn, ask(ctx, conn, websocket.MessageText, []byte("echo"), []byte("echo"))
}

func ask(ctx context.Context, conn *websocket.Conn, kind websocket.MessageType, message, want []byte) error {
	ctx, cancel := context.WithTimeout(ctx, messageTimeout)
	defer cancel()
	if err := conn.Write(ctx, kind, message); err != nil {
		return err
	}
	_, got, err := conn.Read(ctx)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("received %.20q instead of %.20q", got, want)
	}
	return err
}

// slowestEchoes sends one echo after another on each socket for as long as a transfer takes.
func slowestEchoes(ctx context.Context, transfer func() error, conns []*websocket.Conn) ([]time.Duration, error) {
	var all errgroup.Group
	transferring, done := context.WithCancel(ctx)
	defer done()
	all.Go(func() error { defer done(); return transfer() })
	slowest := make([]time.Duration, len(conns))
	for i, conn := range conns {
		all.Go(func() error {
			for slowest[i] == 0 || transferring.Err() == nil {
				sent := time.Now()
				if err := ask(ctx, conn, websocket.MessageText, []byte("echo"), []byte("echo")); err != nil {
					return err
				}
				slowest[i] = max(slowest[i], time.Since(sent))
			}
			return nil
		})
	}
	return slowest, all.Wait()
}
