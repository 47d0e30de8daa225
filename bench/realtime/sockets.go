//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	// hibernationDelay exceeds the ten idle seconds after which both servers drop an instance.
	hibernationDelay  = 15 * time.Second
	socketsPerAddress = 250 // half of the default for max_connections_per_ip
	messageTimeout    = time.Minute
)

// socket is a client that always reads, and so answers the server's pings.
type socket struct {
	conn     *websocket.Conn
	received chan arrival // closed with the connection
}

type arrival struct {
	text string
	at   time.Time
}

var dialed atomic.Uint32

// socketClient spreads its connections over loopback addresses, like the clients of a real server.
var socketClient = &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
	from := &net.TCPAddr{IP: net.IPv4(127, 44, 0, byte(1+dialed.Add(1)/socketsPerAddress))}
	return (&net.Dialer{LocalAddr: from}).DialContext(ctx, network, addr)
}}}

// join opens sockets, and spreads them evenly over rooms whose names begin with name.
func (s server) join(ctx context.Context, name string, rooms, count int) ([]socket, error) {
	sockets := make([]socket, count)
	var dialing errgroup.Group
	dialing.SetLimit(4)
	for i := range sockets {
		dialing.Go(func() error {
			url := fmt.Sprintf("ws://%s/room/%s-%d", s.addr, name, i*rooms/count)
			conn, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: cmp.Or(s.client, socketClient), Host: s.host})
			if err != nil {
				return fmt.Errorf("%ssocket %d: %w", s.prefix, i, err)
			}
			sockets[i] = socket{conn, make(chan arrival, 1)}
			go sockets[i].read()
			return nil
		})
	}
	return sockets, dialing.Wait()
}

func (s socket) read() {
	defer close(s.received)
	defer s.conn.CloseNow()
	for {
		_, data, err := s.conn.Read(context.Background())
		if err != nil {
			return
		}
		s.received <- arrival{string(data), time.Now()}
	}
}

// exchange sends a message, and returns the time until the last of the receivers has the wanted one.
func (s socket) exchange(ctx context.Context, message, want string, receivers ...socket) (took time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, messageTimeout)
	defer cancel()
	sent := time.Now()
	if err := s.conn.Write(context.Background(), websocket.MessageText, []byte(message)); err != nil {
		return 0, err
	}
	for _, r := range receivers {
		select {
		case got, open := <-r.received:
			if got.text != want {
				return 0, fmt.Errorf("received %q instead of %q (socket open: %t)", got.text, want, open)
			}
			took = max(took, got.at.Sub(sent))
		case <-ctx.Done():
			return 0, fmt.Errorf("wait for %q: %w", want, ctx.Err())
		}
	}
	return took, nil
}

// measureLatency times a message to objects that hibernate, and then to one that is awake.
func (b *bench) measureLatency(ctx context.Context, dir string) error {
	return b.withServers(ctx, dir, func(servers [2]server) (err error) {
		var sockets [2][]socket
		for i, s := range servers {
			if sockets[i], err = s.join(ctx, "alone", b.scaled(200), b.scaled(200)); err != nil {
				return err
			}
		}
		if err := sleep(ctx, hibernationDelay); err != nil {
			return err
		}
		message := strings.Repeat("x", 100)
		roundTrip, err := b.tcpRoundTrip(message)
		if err != nil {
			return err
		}
		printFigure("round_trip_ms", roundTrip.Seconds()*1000)
		for i, s := range servers {
			wakes, echoes := make([]time.Duration, len(sockets[i])), make([]time.Duration, b.scaled(5000))
			pids := []int{s.pid}
			before := serve.ThreadTimes(pids)
			for n, c := range sockets[i] {
				if wakes[n], err = c.exchange(ctx, "state", "woken", c); err != nil {
					return fmt.Errorf("%swake: %w", s.prefix, err)
				}
			}
			printFigure(s.prefix+"wake_cpu_ms", serve.CPUSince(before, pids).Seconds()*1000/float64(len(wakes)))
			c := sockets[i][len(sockets[i])-1]
			before = serve.ThreadTimes(pids)
			for n := range echoes {
				if echoes[n], err = c.exchange(ctx, message, message, c); err != nil {
					return fmt.Errorf("%secho: %w", s.prefix, err)
				}
				echoes[n] -= roundTrip
			}
			printFigure(s.prefix+"echo_cpu_ms", serve.CPUSince(before, pids).Seconds()*1000/float64(len(echoes)))
			printQuantiles(s.prefix+"wake", wakes)
			printQuantiles(s.prefix+"echo_beyond_round_trip", echoes)
		}
		return nil
	})
}

// tcpRoundTrip returns the median time of a bare echo over loopback.
func (b *bench) tcpRoundTrip(message string) (time.Duration, error) {
	listener, err := net.Listen("tcp", net.JoinHostPort(b.host, "0"))
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			defer conn.Close()
			_, _ = io.Copy(conn, conn) // the client reports any error
		}
	}()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	times, data := make([]time.Duration, 1000), []byte(message)
	for i := range times {
		sent := time.Now()
		_, errWrite := conn.Write(data)
		if _, err := io.ReadFull(conn, data); err != nil {
			return 0, errors.Join(errWrite, err)
		}
		times[i] = time.Since(sent)
	}
	return stats.Median(times), nil
}

// measureMemory fills rooms of 100 sockets and lets them hibernate. The servers take turns, because each needs as many
// file descriptors in this process.
func (b *bench) measureMemory(ctx context.Context, dir string) error {
	return b.withServers(ctx, dir, func(servers [2]server) error {
		for i, s := range servers {
			empty, count := serve.MemoryMiB([]int{s.pid}), b.scaled(10_000)
			if i == 0 {
				count = min(count, workerdSocketLimit())
			}
			sockets, err := s.join(ctx, "hall", b.scaled(100), count)
			if err != nil {
				return err
			}
			if err := sleep(ctx, hibernationDelay); err != nil {
				return err
			}
			printFigure(s.prefix+"hibernating_mib", serve.MemoryMiB([]int{s.pid}))
			printFigure(s.prefix+"hibernating_sockets", float64(count))
			printFigure(s.prefix+"without_sockets_mib", empty)
			for _, c := range sockets { // all are still open
				if _, err := c.exchange(ctx, "ping", "pong", c); err != nil {
					return fmt.Errorf("%sping: %w", s.prefix, err)
				}
			}
			last := sockets[len(sockets)-1]
			if _, err := last.exchange(ctx, "state", "woken", last); err != nil {
				return fmt.Errorf("%swake: %w", s.prefix, err)
			}
			for _, c := range sockets {
				_ = c.conn.CloseNow()
			}
		}
		return nil
	})
}

// workerdSocketLimit returns how many sockets fit into the limit on open files. workerd uses two for each.
func workerdSocketLimit() int {
	const otherFiles = 1000
	var limit syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // fails only for an unknown resource
	return max(1, (int(min(limit.Max, math.MaxInt32))-otherFiles)/2)
}

// measureBroadcast times a message from its sender to the last member of a room, alternating between two rooms.
func (b *bench) measureBroadcast(ctx context.Context, dir string) error {
	return b.withServers(ctx, dir, func(servers [2]server) (err error) {
		const warmUp = 5
		sizes, message := [2]int{100, 1000}, "all"+strings.Repeat("x", 97)
		for _, s := range servers {
			var rooms [2][]socket
			var times [2][]time.Duration
			for i, size := range sizes {
				if rooms[i], err = s.join(ctx, fmt.Sprint(size), 1, size); err != nil {
					return err
				}
			}
			for range warmUp + b.scaled(100) {
				for i, room := range rooms {
					took, err := room[0].exchange(ctx, message, message, room...)
					if err != nil {
						return fmt.Errorf("%sbroadcast: %w", s.prefix, err)
					}
					times[i] = append(times[i], took)
				}
			}
			for i, size := range sizes {
				printQuantiles(fmt.Sprint(s.prefix, "broadcast_", size), times[i][warmUp:])
			}
			printFigure(s.prefix+"broadcast_1000_vs_100", float64(stats.Median(times[1][warmUp:]))/float64(stats.Median(times[0][warmUp:])))
		}
		return nil
	})
}
