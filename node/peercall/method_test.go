package peercall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

var (
	fra = perigee.NodeClaims{ID: "fra-1", Region: "fra"}
	wdc = perigee.NodeClaims{ID: "wdc-1", Region: "wdc"}
)

// wire is a transport from fra to a handler. It records the last exchange.
type wire struct {
	http.ServeMux
	request, response string
}

func (w *wire) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body) // it is in memory
	}
	recorder := httptest.NewRecorder()
	w.ServeHTTP(recorder, WithPeer(httptest.NewRequest(r.Method, r.URL.String(), bytes.NewReader(body)), fra))
	w.request = fmt.Sprintf("%s %s|%s", r.Method, r.URL.RequestURI(), body)
	w.response = fmt.Sprintf("%d %s|%s", recorder.Code, recorder.Header().Get("Content-Type"), recorder.Body)
	return recorder.Result(), nil
}

// checkWire makes a call, and compares what each side receives and the bytes between them.
func checkWire[Request, Reply any](t *testing.T, m Method[Request, Reply], request Request, reply Reply, wantRequest, wantResponse string) {
	t.Helper()
	w := &wire{}
	m.Handle(&w.ServeMux, func(_ context.Context, from perigee.NodeClaims, got Request) (Reply, error) {
		if !reflect.DeepEqual(from, fra) || !reflect.DeepEqual(got, request) {
			t.Errorf("%s: received %v from %v, want %v from %v", m.Route, got, from, request, fra)
		}
		return reply, nil
	})

	got, err := m.Send(t.Context(), w, request)
	if err != nil || !reflect.DeepEqual(got, reply) {
		t.Errorf("%s: got %v, %v, want %v", m.Route, got, err, reply)
	}
	if w.request != wantRequest || w.response != wantResponse {
		t.Errorf("%s: sent %q and %q, want %q and %q", m.Route, w.request, w.response, wantRequest, wantResponse)
	}
}

func TestMethodWireFormat(t *testing.T) {
	type order struct {
		Name string `json:"name"`
	}
	checkWire(t, Method[None, []int]{Route: "GET /budget"}, None{}, []int{1},
		"GET /budget|", "200 application/json|[1]\n")
	checkWire(t, Method[string, *order]{Route: "GET /cron/{function}", Param: "function"}, "a/b c", nil,
		"GET /cron/a%2Fb%20c|", "200 application/json|null\n")
	checkWire(t, Method[string, bool]{Route: "GET /usage", Param: "function"}, "", true,
		"GET /usage?function=|", "200 application/json|true\n")
	checkWire(t, Method[string, None]{Route: "POST /web/renew", Param: "name"}, "*.example.com", None{},
		"POST /web/renew?name=%2A.example.com|", "204 |")
	checkWire(t, Method[url.Values, order]{Route: "GET /use/{function}"}, url.Values{"function": {"shop"}, "name": {"A", "B"}}, order{"x"},
		"GET /use/shop?name=A&name=B|", "200 application/json|{\"name\":\"x\"}\n")
	checkWire(t, Method[order, None]{Route: "POST /order"}, order{"x"}, None{},
		`POST /order|{"name":"x"}`, "204 |")
	checkWire(t, Method[string, struct{}]{Route: "POST /routes/block"}, "shop", struct{}{},
		`POST /routes/block|"shop"`, "200 application/json|{}\n")
	checkWire(t, Method[[]byte, int]{Route: "POST /placement"}, []byte("\x00\xff"), 7,
		"POST /placement|\x00\xff", "200 application/json|7\n")
}

func TestMethodSendsErrorsAsText(t *testing.T) {
	refusal := errors.New("not now")
	for _, c := range []struct {
		route        string
		err          error
		wantResponse string
		wantErr      string
	}{
		{"POST /m", refusal, "409 text/plain; charset=utf-8|not now\n", "/m: 409 Conflict: not now\n"},
		{"GET /m", WithStatus(http.StatusForbidden, refusal), "403 text/plain; charset=utf-8|not now\n", "403 Forbidden: not now\n"},
		{"GET /m", &ResponseError{"/next", "403 Forbidden", 403, nil}, "409 text/plain; charset=utf-8|/next: 403 Forbidden: \n", "409 Conflict: /next: 403 Forbidden: \n"},
	} {
		m, w := Method[None, int]{Route: c.route}, &wire{}
		m.Handle(&w.ServeMux, func(context.Context, perigee.NodeClaims, None) (int, error) { return 7, c.err })
		got, err := m.Send(t.Context(), w, None{})
		if got != 0 || err == nil || err.Error() != c.wantErr || w.response != c.wantResponse {
			t.Errorf("%s, %v: got %d, %q from %q", c.route, c.err, got, err, w.response)
		}
	}

	_, err := Method[None, int]{Route: "GET /new"}.Send(t.Context(), &wire{}, None{})
	if err == nil || !strings.Contains(err.Error(), "version does not support") {
		t.Errorf("a route that the node does not know: %v", err)
	}
}

func TestMethodRefusesStrangersAndInvalidRequests(t *testing.T) {
	h := Method[[]int, None]{Route: "POST /m", MaxRequest: 8}.Handler(func(context.Context, perigee.NodeClaims, []int) (None, error) {
		t.Error("the request was served")
		return None{}, nil
	})
	post := func(body string) *http.Request {
		return httptest.NewRequest(http.MethodPost, "/m", strings.NewReader(body))
	}
	for _, c := range []struct {
		name    string
		request *http.Request
		want    int
	}{
		{"not from a node", post("[1]"), http.StatusForbidden},
		{"not JSON", WithPeer(post("[1"), fra), http.StatusBadRequest},
		{"too large", WithPeer(post("[1,2,3,4,5]"), fra), http.StatusBadRequest},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, c.request)
		if w.Code != c.want {
			t.Errorf("%s: status %d, want %d", c.name, w.Code, c.want)
		}
	}
}

func TestQueryCannotReplacePathParameter(t *testing.T) {
	w := &wire{}
	echo := func(_ context.Context, _ perigee.NodeClaims, name string) (string, error) { return name, nil }
	Method[string, string]{Route: "GET /cron/{function}", Param: "function"}.Handle(&w.ServeMux, echo)
	if got, err := Fetch(t.Context(), w, "/cron/shop?function=other"); err != nil || string(got) != "\"shop\"\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

// silent is a transport to a node that never responds.
type silent struct{}

func (silent) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestCallAllServesSelfLocallyAndLimitsEachWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := Method[None, string]{Route: "GET /m", Timeout: 2 * time.Second, ShortForSuspects: true}
		greeter := func(self perigee.NodeID) Func[None, string] {
			return func(_ context.Context, from perigee.NodeClaims, _ None) (string, error) {
				return fmt.Sprintf("%s to %s", self, from.Region), nil
			}
		}
		w := &wire{}
		m.Handle(&w.ServeMux, greeter(wdc.ID))
		transports := map[perigee.NodeID]http.RoundTripper{wdc.ID: w, "silent": silent{}, "suspect": silent{}}
		caller := Caller{Self: fra, Control: func(id perigee.NodeID) http.RoundTripper { return transports[id] }}
		members := []gossip.Member{
			memberIn(fra.ID, perigee.NodeAlive), memberIn(wdc.ID, perigee.NodeAlive),
			memberIn("silent", perigee.NodeAlive), memberIn("suspect", perigee.NodeSuspect), memberIn("dead", perigee.NodeDead),
		}

		start, got := time.Now(), map[perigee.NodeID]string{}
		for a := range m.CallAll(t.Context(), caller, members, None{}, greeter(fra.ID)) {
			got[a.From.ID] = fmt.Sprint(a.Reply, "|", a.Err, "|", time.Since(start))
		}
		want := map[perigee.NodeID]string{
			fra.ID:    "fra-1 to fra|<nil>|0s",
			wdc.ID:    "wdc-1 to fra|<nil>|0s",
			"silent":  "|context deadline exceeded|2s",
			"suspect": "|context deadline exceeded|" + suspectTimeout.String(),
			"dead":    "|node is dead|0s",
		}
		if !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
