//go:build linux

package life

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/lab/internet"
)

const (
	requestInterval = 600 * time.Millisecond // in each region
	requestTimeout  = 30 * time.Second
	visitTime       = 15 * time.Second // after this, requests look up the host again, and use a new connection
	domain          = ".fn.example.com"
)

var userRegions = []perigee.Region{"fra", "wdc", "syd"}

// An action is a kind of request. REGION in a store's name stands for the user's region.
type action struct {
	name   string
	stores []string // where a success leaves the request's ID
	send   func(ctx context.Context, u *user, id string) (response, error)
	only   perigee.Region // "" = all regions
}

func (a action) isUsedIn(region perigee.Region) bool { return a.only == "" || a.only == region }

var (
	firstVisit = action{name: "file", send: func(ctx context.Context, u *user, _ string) (response, error) {
		visitor := newUser(u.Visitor, u.journal)
		defer visitor.reconnect()
		return visitor.fetch(ctx, club, "/", "")
	}}
	// Demand in other regions would start the replica that should only store the image.
	callContainer = action{name: box, send: read(box, "/").send, only: "fra"}
	pay           = write("payments")
	callRoom      = write("rooms/board-REGION")

	actions = []action{
		firstVisit,
		write("sessions"),
		read(club, "/home"),
		write("notes", "mails"),
		write("photos"),
		write("members"),
		write("branches/branch-REGION"),
		pay,
		callRoom,
		{name: "chat", stores: []string{"rooms/chat-REGION"}, send: func(ctx context.Context, u *user, id string) (response, error) {
			return u.chat.say(ctx, id)
		}},
		callContainer,
	}
)

func read(function, path string) action {
	return action{name: function + path, send: func(ctx context.Context, u *user, _ string) (response, error) {
		return u.fetch(ctx, function, path, "")
	}}
}

func write(stores ...string) action {
	return action{name: stores[0], stores: stores, send: func(ctx context.Context, u *user, id string) (response, error) {
		return u.fetch(ctx, club, "/"+inRegion(stores[0], u.Region), id)
	}}
}

func inRegion(store string, region perigee.Region) string {
	return strings.ReplaceAll(store, "REGION", string(region))
}

// user stands for the browsers in one region. It is safe for concurrent use.
type user struct {
	*internet.Visitor
	journal *journal
	chat    chat

	mu        sync.Mutex
	transport *http.Transport
	connected time.Time
}

type response struct {
	body     string
	versions string
	receipt  string
}

func newUser(v *internet.Visitor, j *journal) *user {
	u := &user{Visitor: v, journal: j}
	u.chat.url = "wss://" + club + domain + inRegion("/rooms/chat-REGION", u.Region)
	u.chat.newTransport = u.newTransport
	return u
}

// browse starts the actions in turn until ctx ends, without waiting for responses. Requests continue until
// the end of lifetime.
func (u *user) browse(ctx, lifetime context.Context, interval time.Duration, actions []action, first int) {
	var running sync.WaitGroup
	defer running.Wait()
	for i := first; backoff.Sleep(ctx, interval); i++ {
		a := actions[i%len(actions)]
		if !a.isUsedIn(u.Region) {
			continue
		}
		running.Go(func() { u.perform(lifetime, a) })
	}
}

func (u *user) perform(ctx context.Context, a action) {
	u.journal.record(u.Region, a, func(id string) (response, error) { return a.send(ctx, u, id) })
}

// fetch sends a GET, or a POST if there is a body. Like a browser, it repeats a request only after status 421, or if HTTP/2
// says that it was not processed.
func (u *user) fetch(ctx context.Context, function, path, body string) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	for repeated := false; ; repeated = true {
		q, err := http.NewRequestWithContext(ctx, method, "https://"+function+domain+path, strings.NewReader(body))
		if err != nil {
			return response{}, err
		}
		resp, err := u.currentTransport().RoundTrip(q)
		if err != nil {
			return response{}, err
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != http.StatusMisdirectedRequest || repeated {
			err = cmp.Or(err, errorIf(resp.StatusCode != http.StatusOK, "%d %.400q", resp.StatusCode, text))
			return response{string(text), resp.Header.Get("Versions"), resp.Header.Get("Perigee-Receipt")}, err
		}
		u.reconnect()
	}
}

func (u *user) currentTransport() *http.Transport {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.connected) > visitTime {
		u.transport, u.connected = u.newTransport(), time.Now()
	}
	return u.transport
}

func (u *user) reconnect() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.transport.CloseIdleConnections()
	u.connected = time.Time{}
}

func (u *user) newTransport() *http.Transport {
	t := u.NewTransport()
	t.TLSHandshakeTimeout, t.IdleConnTimeout = requestTimeout, visitTime
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 10 * time.Second}
	return t
}
