package state

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
)

// When a node is upgraded, two processes serve for a while, and only one may have the directory: the first that needs
// it, until it ends. It answers what the other one is asked, over a socket that belongs to the node's user.

// share has this process answer the other one, until Close; mu is held.
func (s *Service) share() {
	if s.cfg.Socket == "" {
		return
	}
	_ = os.Remove(s.cfg.Socket) // a process that was killed leaves it
	l, err := net.Listen("unix", s.cfg.Socket)
	if err == nil {
		err = os.Chmod(s.cfg.Socket, 0o600)
	}
	if err != nil {
		s.log.Warn("open the socket for state: in an upgrade, requests will wait for this process to end", "err", err)
		return
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/{number}/{function}/{bucket}", answering(func(r *http.Request) (*http.Response, error) {
		number, err := strconv.ParseUint(r.PathValue("number"), 10, 64)
		if err != nil {
			return nil, &problem{http.StatusBadRequest, err.Error()}
		}
		u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
		if err != nil {
			return nil, &problem{http.StatusBadRequest, err.Error()}
		}
		function, bucket := r.PathValue("function"), r.PathValue("bucket")
		if h, _ := Home(s.cfg.View(), function); h != nil && h.Number > number { // the old process hears no news
			return nil, errMoves
		}
		r = r.WithContext(receiveDeclaration(r))
		r.URL = u
		if err := buffer(r); err != nil {
			return nil, err
		}
		return s.local(function, bucket, &perigee.Home{Node: s.cfg.Self.ID, Number: number}, r)
	}))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	s.shared = server
	go func() { _ = server.Serve(l) }() // ends with Close
}

// acceptTime is for connections that the system has made and the server has not seen.
const acceptTime = 100 * time.Millisecond

// endSharing lets the other process find nobody, and then answers what it has asked.
func (s *Service) endSharing() {
	s.mu.Lock()
	server := s.shared
	s.shared = nil
	s.mu.Unlock()
	if server == nil {
		return
	}
	_ = os.Remove(s.cfg.Socket)
	time.Sleep(acceptTime)
	ctx, cancel := context.WithTimeout(context.Background(), askTime)
	defer cancel()
	_ = server.Shutdown(ctx) // requests that are not done by then are cut
}

// askOther has the other process of this node answer at the home.
func (s *Service) askOther(function, bucket string, h *perigee.Home, r *http.Request) (*http.Response, error) {
	t := &http.Transport{DisableKeepAlives: true, DisableCompression: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.cfg.Socket)
	}}
	out := outgoing(r.Context(), fmt.Sprintf("/%d/%s/%s", h.Number, function, bucket), r)
	resp, err := t.RoundTrip(out)
	if dial := (*net.OpError)(nil); errors.As(err, &dial) && dial.Op == "dial" {
		return nil, errMoves // it has just ended, or does not listen yet
	}
	if err != nil {
		return nil, &problem{http.StatusServiceUnavailable, fmt.Sprintf("this node is being upgraded, and the process that has the state did not answer: %v", err)}
	}
	resp.Request = r
	return resp, nil
}
