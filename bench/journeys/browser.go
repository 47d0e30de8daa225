//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
)

const (
	visitTimeout = 2 * time.Minute
	photoSize    = 300_000
)

// browser makes one visit, and begins without cookies or connections. Pages share an HTTP/2 connection, and the WebSocket
// opens a second connection.
type browser struct {
	ctx       context.Context
	region    perigee.Region
	function  string
	id, photo string // unique to the visit
	client    *http.Client
	socket    *websocket.Conn
}

// visit returns the time of each step.
func visit(ctx context.Context, from, gateway *lab.Node, steps []step) (timings, error) {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	b := &browser{
		ctx:      ctx,
		region:   from.Region,
		function: club,
		id:       hex.EncodeToString(randomBytes(8)),
		photo:    string(randomBytes(photoSize)),
		client:   newClient(from, gateway, false),
	}
	defer b.close()
	var times timings
	for _, s := range steps {
		began := time.Now()
		if err := s.run(b); err != nil {
			return nil, fmt.Errorf("%s from %s through %s: %w", s.name, from.Region, gateway.Dir, err)
		}
		times = append(times, time.Since(began).Seconds()*1000)
	}
	return times, nil
}

func newClient(from, gateway *lab.Node, acceptsGzip bool) *http.Client {
	jar, _ := cookiejar.New(nil) // it never fails
	return &http.Client{
		Jar:           jar,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return from.Dial(ctx, "tcp", netip.AddrPortFrom(gateway.Addr(), 443).String())
			},
			TLSClientConfig:    &tls.Config{InsecureSkipVerify: true}, // each lab has its own CA
			ForceAttemptHTTP2:  true,
			DisableCompression: !acceptsGzip, // the sizes of a visit's files are those after compression
		},
	}
}

// at returns a browser for another function's site.
func (b *browser) at(function string) *browser {
	other := *b
	other.function = function
	return &other
}

func (b *browser) url(path string) string { return "https://" + b.function + ".lab" + path }

// get requires that the response contains a text.
func (b *browser) get(path, text string) error {
	return b.send(http.MethodGet, path, "", http.StatusOK, text)
}

func (b *browser) post(path, body string, status int) error {
	return b.send(http.MethodPost, path, body, status, "")
}

func (b *browser) send(method, path, body string, status int, text string) error {
	request, err := http.NewRequestWithContext(b.ctx, method, b.url(path), strings.NewReader(body))
	if err != nil {
		return err
	}
	response, err := b.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	got, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != status || !strings.Contains(string(got), text)) {
		err = fmt.Errorf("%s %s: got %d %.300q, want %d with %.20q", method, path, response.StatusCode, got, status, text)
	}
	return err
}

func (b *browser) openSocket(path string) (err error) {
	b.socket, _, err = websocket.Dial(b.ctx, b.url(path), &websocket.DialOptions{HTTPClient: b.client})
	return err
}

// say sends a message, and waits until the room has stored and returned it.
func (b *browser) say(text string) error {
	if err := b.socket.Write(b.ctx, websocket.MessageText, []byte(text)); err != nil {
		return err
	}
	for {
		if _, got, err := b.socket.Read(b.ctx); err != nil || string(got) == text {
			return err
		}
	}
}

func (b *browser) close() {
	if b.socket != nil {
		b.socket.Close(websocket.StatusGoingAway, "")
	}
	b.client.CloseIdleConnections()
}
