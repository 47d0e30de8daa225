package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// slowClientRounds is the number of measurements per protocol, with and without slow clients. Several are needed
// because the p99 of one round depends on only six requests.
const slowClientRounds = 3

// measureSlowClients compares a normal client's p99 latency with and without abusive traffic, for each protocol. The
// traffic comes from 1,000 clients that never finish their headers and one that resets its requests.
func measureSlowClients(addr string) error {
	worst := 0.0
	for _, proto := range []string{"h1", "h2", "h3"} {
		var ratios []float64
		for range slowClientRounds {
			ratio, err := p99RatioWithSlowClients(proto, addr)
			if err != nil {
				return err
			}
			ratios = append(ratios, ratio)
		}
		printResult("slow_clients_p99_ratio_"+proto, stats.Median(ratios))
		worst = max(worst, stats.Median(ratios))
	}
	printResult("slow_clients_p99_ratio", worst)
	return nil
}

func p99RatioWithSlowClients(proto, addr string) (float64, error) {
	before, err := measureP99(proto, addr)
	if err != nil {
		return 0, err
	}
	stop, err := startSlowClients(proto, addr)
	if err != nil {
		return 0, err
	}
	during, err := measureP99(proto, addr)
	stop()
	if err != nil {
		return 0, fmt.Errorf("measure a normal client's latency while slow clients are connected: %w", err)
	}
	return float64(during) / float64(before), nil
}

// singleConnClient is a well-behaved client with one connection.
type singleConnClient struct {
	http.RoundTripper
	close func()
}

// newSingleConnClient returns a client that always connects to addr with the given protocol.
func newSingleConnClient(proto, addr string) singleConnClient {
	conf := &tls.Config{ServerName: host, InsecureSkipVerify: true}
	if proto == "h3" {
		t := &http3.Transport{TLSClientConfig: conf, Dial: func(ctx context.Context, _ string, c *tls.Config, q *quic.Config) (*quic.Conn, error) {
			return quic.DialAddrEarly(ctx, addr, c, q)
		}}
		return singleConnClient{t, func() { t.Close() }}
	}
	var p http.Protocols
	p.SetHTTP1(proto == "h1")
	p.SetHTTP2(proto == "h2")
	t := &http.Transport{
		TLSClientConfig: conf,
		Protocols:       &p,
		DialContext: func(ctx context.Context, n, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, n, addr)
		},
	}
	return singleConnClient{t, t.CloseIdleConnections}
}

func (h singleConnClient) get() error {
	r, _ := http.NewRequest("GET", "https://"+host+"/", nil)
	resp, err := h.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("unexpected HTTP status %s", resp.Status)
	}
	return nil
}

// measureP99 returns the p99 latency at 200 requests per second over three seconds.
func measureP99(proto, addr string) (time.Duration, error) {
	c := newSingleConnClient(proto, addr)
	defer c.close()
	var took []time.Duration
	for range 600 {
		began := time.Now()
		if err := c.get(); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
		time.Sleep(max(0, 5*time.Millisecond-time.Since(began)))
	}
	slices.Sort(took)
	return took[len(took)*99/100], nil
}

// startSlowClients opens the slow connections from ten loopback addresses and starts the resetting client.
func startSlowClients(proto, addr string) (stop func(), err error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var mu sync.Mutex
	var conns []io.Closer
	stop = func() {
		cancel()
		mu.Lock()
		for _, c := range conns {
			c.Close()
		}
		mu.Unlock()
		wg.Wait()
	}
	for i := range 1000 {
		from := net.IPv4(127, 0, 1, byte(1+i%10))
		if proto == "h3" {
			if i%100 != 0 {
				continue
			}
			c, err := quic.DialAddr(ctx, addr, &tls.Config{
				ServerName:         host,
				InsecureSkipVerify: true,
				NextProtos:         []string{"h3"},
			}, &quic.Config{KeepAlivePeriod: time.Second})
			if err != nil {
				stop()
				return nil, err
			}
			conns = append(conns, closerFunc(func() error { return c.CloseWithError(0, "") }))
			for range 100 { // send incomplete headers on each stream
				if s, err := c.OpenStream(); err == nil {
					_, _ = s.Write([]byte{1, 50, 0})
				}
			}
			continue
		}
		raw, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}).DialContext(ctx, "tcp", addr)
		if err != nil {
			stop()
			return nil, err
		}
		c := tls.Client(raw, &tls.Config{
			ServerName:         host,
			InsecureSkipVerify: true,
			NextProtos:         []string{map[string]string{"h1": "http/1.1", "h2": "h2"}[proto]},
		})
		if err := c.HandshakeContext(ctx); err != nil {
			stop()
			return nil, err
		}
		conns = append(conns, c)
		if proto == "h1" {
			_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: localhost\r\nX-Slow: ")
		} else {
			_, _ = io.WriteString(c, http2.ClientPreface)
			f := http2.NewFramer(c, c)
			_ = f.WriteSettings()
			_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte{0x82}})
		}
	}
	wg.Go(func() {
		for ctx.Err() == nil {
			rapidReset(ctx, addr)
		}
	})
	return stop, nil
}

type closerFunc func() error

func (c closerFunc) Close() error { return c() }

// rapidReset opens and resets streams until the server closes the connection.
func rapidReset(ctx context.Context, addr string) {
	c, err := tls.Dial("tcp", addr, &tls.Config{ServerName: host, InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		return
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	go func() { _, _ = io.Copy(io.Discard, c) }()
	var head bytes.Buffer
	enc := hpack.NewEncoder(&head)
	for _, f := range [][2]string{{":method", "GET"}, {":scheme", "https"}, {":authority", host}, {":path", "/"}} {
		_ = enc.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	f := http2.NewFramer(c, c)
	_, _ = io.WriteString(c, http2.ClientPreface)
	_ = f.WriteSettings()
	for id := uint32(1); ; id += 2 {
		if f.WriteHeaders(http2.HeadersFrameParam{
			StreamID:      id,
			BlockFragment: head.Bytes(),
			EndStream:     true,
			EndHeaders:    true,
		}) != nil || f.WriteRSTStream(id, http2.ErrCodeCancel) != nil {
			return
		}
		time.Sleep(50 * time.Microsecond)
	}
}
