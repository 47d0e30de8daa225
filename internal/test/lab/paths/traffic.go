//go:build linux

package paths

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

type zeroReader struct{}

func (zeroReader) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// Zeros returns a reader of n zero bytes.
func Zeros(n int64) io.Reader { return io.LimitReader(zeroReader{}, n) }

// Send sends a GET, or a POST if upload is a positive number of bytes. It returns the time until the response has been
// read. Any status but 200 is an error.
func Send(ctx context.Context, c *http.Client, url string, upload int64) (time.Duration, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	if upload > 0 {
		r.Method, r.Body, r.ContentLength = http.MethodPost, io.NopCloser(Zeros(upload)), upload
	}
	began := time.Now()
	resp, err := c.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body) // the status is the error
		return 0, fmt.Errorf("%s %s: %s: %s", r.Method, url, resp.Status, text)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return time.Since(began), err
}

// Sample calls Send n times, one call every interval, without waiting for earlier responses. It returns the times of the
// requests that succeeded within ten seconds, and the errors of the others.
func Sample(ctx context.Context, c *http.Client, url string, upload int64, n int, interval time.Duration) (times []time.Duration, failures []error) {
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for range n {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			took, err := Send(ctx, c, url, upload)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures = append(failures, err)
			} else {
				times = append(times, took)
			}
		})
		time.Sleep(interval)
	}
	wg.Wait()
	return times, failures
}

// SlowDownloads starts n clients on the gateway's machine that each read a function's response at 50 KB/s. It returns
// when all of them have received a status line.
func (p *Path) SlowDownloads(ctx context.Context, function string, n int) (stop func(), err error) {
	var started sync.WaitGroup
	failures := make(chan error, n)
	started.Add(n)
	stop, err = p.startClients(ctx, n, "GET / HTTP/1.1\r\nHost: "+function+".lab\r\n\r\n", func(c net.Conn) {
		const ok = "HTTP/1.1 200"
		buf := make([]byte, 5000)
		_ = c.SetReadDeadline(time.Now().Add(time.Minute)) // on failure, Read fails too
		_, err := io.ReadFull(c, buf[:len(ok)])
		if status := string(buf[:len(ok)]); err != nil || status != ok {
			failures <- fmt.Errorf("a slow download began with %q: %v", status, err)
		}
		started.Done()
		for err == nil {
			time.Sleep(100 * time.Millisecond)
			_, err = c.Read(buf)
		}
	})
	if err != nil {
		return nil, err
	}
	started.Wait()
	if len(failures) > 0 {
		stop()
		return nil, <-failures
	}
	return stop, nil
}

// EndlessUploads starts n clients on the gateway's machine that upload as fast as the function reads.
func (p *Path) EndlessUploads(ctx context.Context, function string, n int) (stop func(), err error) {
	const size = 1 << 40
	head := fmt.Sprintf("POST / HTTP/1.1\r\nHost: %s.lab\r\nContent-Length: %d\r\n\r\n", function, size)
	return p.startClients(ctx, n, head, func(c net.Conn) {
		_ = c.(*net.TCPConn).SetWriteBuffer(64 << 10) // only saves the test machine's memory
		_, _ = io.Copy(c, Zeros(size))                // ends when stop closes the connection
	})
}

// startClients opens n connections to the gateway, sends head on each and calls run, which must return once its
// connection is closed.
func (p *Path) startClients(ctx context.Context, n int, head string, run func(net.Conn)) (stop func(), err error) {
	var (
		conns []net.Conn
		wg    sync.WaitGroup
	)
	stop = func() {
		for _, c := range conns {
			_ = c.Close()
		}
		wg.Wait()
	}
	for range n {
		c, err := p.Gateway.Dial(ctx, "tcp", cluster.HTTP)
		if err == nil {
			conns = append(conns, c)
			_, err = io.WriteString(c, head)
		}
		if err != nil {
			stop()
			return nil, err
		}
		wg.Go(func() { run(c) })
	}
	return stop, nil
}

// DistantClient returns an HTTPS client for the gateway on a new machine, as far away as the worker. major is the HTTP
// version: 1, 2 or 3. The client does not verify certificates.
func (p *Path) DistantClient(major int) (c *http.Client, closeClient func() error, err error) {
	machine, err := p.Lab.Node(fmt.Sprintf("client-%d", len(p.Lab.Nodes())), p.Worker.Region)
	if err != nil {
		return nil, nil, err
	}
	p.Lab.Link(p.Gateway.Node, machine, lab.LinkConfig{RTT: p.RTT})
	addr, conf := netip.AddrPortFrom(p.Gateway.Addr(), httpsPort), &tls.Config{InsecureSkipVerify: true}
	if major < 3 {
		t := &http.Transport{TLSClientConfig: conf, Protocols: new(http.Protocols)}
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return machine.Dial(ctx, "tcp", addr.String())
		}
		t.Protocols.SetHTTP1(major == 1)
		t.Protocols.SetHTTP2(major == 2)
		return &http.Client{Transport: t}, func() error { t.CloseIdleConnections(); return nil }, nil
	}
	socket, err := machine.ListenPacket(":0")
	if err != nil {
		return nil, nil, err
	}
	udp := &quic.Transport{Conn: socket}
	t := &http3.Transport{TLSClientConfig: conf, Dial: func(ctx context.Context, _ string, conf *tls.Config, q *quic.Config) (*quic.Conn, error) {
		return udp.Dial(ctx, net.UDPAddrFromAddrPort(addr), conf, q)
	}}
	return &http.Client{Transport: t}, func() error { return errors.Join(t.Close(), udp.Close(), socket.Close()) }, nil
}
