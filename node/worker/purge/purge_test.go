package purge

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// cluster has the nodes a, b and c, and records what each has dropped, as "NODE FUNCTION/TAG".
type cluster struct {
	sender *Service

	mu      sync.Mutex
	dropped []string
	fault   string // of node c: "", "down", "silent" or "forbidden"
}

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func newCluster(t *testing.T, fault string) *cluster {
	c := &cluster{fault: fault}
	c.sender = c.service("a")
	go c.sender.Run(t.Context())
	return c
}

func (c *cluster) has(id perigee.NodeID, fault string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return id == "c" && c.fault == fault
}

func (c *cluster) view() *perigee.View {
	nodes := map[perigee.NodeID]*perigee.Peer{}
	for _, id := range []perigee.NodeID{"a", "b", "c"} {
		nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, State: perigee.NodeAlive}
		if c.has(id, "down") {
			nodes[id].State = perigee.NodeDead
		}
	}
	return &perigee.View{Desired: &perigee.Desired{Functions: map[string]*perigee.Function{"shop": {}}}, Observed: &perigee.Observed{Nodes: nodes}}
}

func (c *cluster) service(self perigee.NodeID) *Service {
	return New(Config{
		Self:    self,
		View:    c.view,
		Control: c.control,
		MayCache: func(_ *perigee.Function, node perigee.NodeClaims, _ *perigee.Regions) bool {
			return !c.has(node.ID, "forbidden")
		},
		Drop: func(m perigee.PurgeMatch) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.dropped = append(c.dropped, string(self)+" "+m.Function+"/"+m.Tag)
		},
	})
}

func (c *cluster) control(to perigee.NodeID) http.RoundTripper {
	return transport(func(r *http.Request) (*http.Response, error) {
		if c.has(to, "silent") {
			<-r.Context().Done()
			return nil, errors.New("timeout")
		}
		mux, w := http.NewServeMux(), httptest.NewRecorder()
		mux.Handle("POST /purges/{function}", c.service(to).ForPeers())
		mux.ServeHTTP(w, r)
		return w.Result(), r.Context().Err()
	})
}

// purge sends the request of a guest whose client has left.
func (c *cluster) purge(body string) string {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	w := httptest.NewRecorder()
	c.sender.ForGuest("shop").ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "/", strings.NewReader(body)))
	return w.Body.String()
}

func (c *cluster) takeDropped() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := slices.Sorted(slices.Values(c.dropped))
	c.dropped = nil
	return strings.Join(list, ", ")
}

func TestPurgeReachesEachGatewayNowOrWhenItReturns(t *testing.T) {
	const tag = `{"tags": ["tea"]}`
	for name, tc := range map[string]struct{ fault, body, answer, now, later string }{
		"a tag":            {"", tag, "ok", "a shop/tea, b shop/tea, c shop/tea", ""},
		"everything":       {"", `{}`, "ok", "a shop/, b shop/, c shop/", ""},
		"too many tags":    {"", `{"tags": [` + strings.Repeat(`"x",`, maxTags) + `"y"]}`, "ok", "a shop/, b shop/, c shop/", ""},
		"another function": {"", `{"function": "bank"}`, "ok", "a shop/, b shop/, c shop/", ""},
		"invalid":          {"", `{"tags": 1}`, "read the purge", "", ""},
		"a node is down":   {"down", tag, "ok", "a shop/tea, b shop/tea", "c shop/"},
		"a node is silent": {"silent", tag, "ok", "a shop/tea, b shop/tea", "c shop/"},
		"residency":        {"forbidden", tag, "ok", "a shop/tea, b shop/tea", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, tc.fault)
				if answer := c.purge(tc.body); !strings.HasPrefix(answer, tc.answer) {
					t.Errorf("the guest got %q, want %q", answer, tc.answer)
				}
				if got := c.takeDropped(); got != tc.now {
					t.Errorf("dropped %q, want %q", got, tc.now)
				}

				time.Sleep(time.Minute)
				c.mu.Lock()
				c.fault = ""
				c.mu.Unlock()
				time.Sleep(time.Minute)
				if got := c.takeDropped(); got != tc.later {
					t.Errorf("dropped %q after the fault, want %q", got, tc.later)
				}
			})
		})
	}
}
