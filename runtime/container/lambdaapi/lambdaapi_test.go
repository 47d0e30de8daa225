package lambdaapi

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
)

func newFunction(events perigee.LambdaEvents) *Function {
	return NewFunction(&perigee.Manifest{Name: "shop", Limits: perigee.Limits{Memory: 256 * perigee.MiB}, Container: &perigee.Container{Events: &events}})
}

// testRuntime plays the program in the container.
type testRuntime struct {
	*Instance
	t   *testing.T
	url string
}

func start(t *testing.T, f *Function) testRuntime {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	in := f.Serve(l)
	t.Cleanup(func() { in.Close(nil) })
	return testRuntime{in, t, "http://" + l.Addr().String() + apiPrefix}
}

// invoke starts a GET request.
func (rt testRuntime) invoke(ctx context.Context, w http.ResponseWriter) (*Event, <-chan error) {
	e, err := rt.function.Event(w, httptest.NewRequest("GET", "/", nil))
	if err != nil {
		rt.t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- rt.Invoke(ctx, w, e) }()
	return e, done
}

// next waits for an event, and returns the path of its invocation. It returns "" once the instance is closed.
func (rt testRuntime) next() string {
	resp, err := http.Get(rt.url + "/invocation/next")
	if err != nil {
		return ""
	}
	resp.Body.Close()
	return "/invocation/" + resp.Header.Get("Lambda-Runtime-Aws-Request-Id")
}

// post returns the status of the API's response, or 0 if there is none.
func (rt testRuntime) post(path, contentType string, body io.Reader, trailer http.Header) int {
	r, _ := http.NewRequest("POST", rt.url+path, io.NopCloser(body))
	r.Header.Set("Content-Type", contentType)
	r.Trailer = trailer
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

func kindOf(err error) abi.Kind {
	if guest, ok := errors.AsType[*abi.GuestError](err); ok {
		return guest.Kind
	}
	if err != nil {
		return abi.Kind(err.Error())
	}
	return ""
}

func TestInstanceSurvivesEveryKindOfResult(t *testing.T) {
	const report = `{"errorType":"KeyError","errorMessage":"no\nname"}`
	failed := http.Header{headerErrorType: {"Unhandled"}, headerErrorBody: {base64.StdEncoding.EncodeToString([]byte(report))}}
	rt := start(t, newFunction(perigee.LambdaEvents{}))
	for _, c := range []struct {
		name, path, contentType, result string
		trailer                         http.Header
		status                          int
		body, exception                 string
		kind                            abi.Kind
	}{
		{name: "proxy", path: "/response", result: `{"statusCode":201,"body":"aGk=","isBase64Encoded":true}`, status: 201, body: "hi"},
		{name: "value", path: "/response", result: `[1]`, status: 200, body: "[1]"},
		{name: "no content", path: "/response", result: `{"statusCode":204,"body":"x"}`, status: 204},
		{name: "exception", path: "/error", result: report, status: 500, exception: "KeyError: no name"},
		{name: "plain exception", path: "/error", result: "oops", status: 500, exception: "Runtime.Unknown: oops"},
		{name: "exception in trailer", path: "/response", result: "[1", trailer: failed, status: 500, exception: "KeyError"},
		{name: "bad status", path: "/response", result: `{"statusCode":99}`, status: 500, exception: "malformed"},
		{name: "bad header", path: "/response", result: `{"statusCode":200,"headers":{"a":"b\r\nc: d"}}`, kind: abi.BadResponse},
		{name: "too large", path: "/response", result: strings.Repeat("1", maxPayloadBytes+1), kind: abi.ResponseTooLarge},
		{name: "stream", path: "/response", contentType: preludeContentType, result: "{}" + preludeDelimiter + "\x00a", status: 200, body: "\x00a"},
		{name: "failed stream", path: "/response", contentType: preludeContentType, result: "{}" + preludeDelimiter + "a", trailer: failed, kind: abi.Trap},
		{name: "no prelude", path: "/response", contentType: preludeContentType, result: "text", kind: abi.BadResponse},
	} {
		w := httptest.NewRecorder()
		e, done := rt.invoke(t.Context(), w)
		path, want := rt.next()+c.path, http.StatusAccepted
		if c.kind == abi.ResponseTooLarge {
			want = http.StatusRequestEntityTooLarge
		}
		if got := rt.post(path, c.contentType, strings.NewReader(c.result), c.trailer); got != want {
			t.Errorf("%s: the runtime got status %d, want %d", c.name, got, want)
		}
		if err := <-done; kindOf(err) != c.kind || !strings.HasPrefix(e.Exception, c.exception) {
			t.Errorf("%s: got the error %v and the exception %q", c.name, err, e.Exception)
		}
		if c.kind == "" && (w.Code != c.status || (c.exception == "" && w.Body.String() != c.body)) {
			t.Errorf("%s: got %d %q", c.name, w.Code, w.Body)
		}
		if got := rt.post(path, "", strings.NewReader("1"), nil); got != http.StatusBadRequest {
			t.Errorf("%s: a second result got status %d", c.name, got)
		}
	}
}

func TestInstanceIsReadyOnlyWhileRuntimeWaitsForEvent(t *testing.T) {
	rt := start(t, newFunction(perigee.LambdaEvents{}))
	short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := rt.Ready(short); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("before the runtime asked: %v", err)
	}
	go rt.next()
	if err := errors.Join(rt.Ready(t.Context()), rt.Ready(t.Context())); err != nil {
		t.Error(err)
	}
}

func TestInitErrorOutranksTheExitThatFollows(t *testing.T) {
	rt := start(t, newFunction(perigee.LambdaEvents{}))
	rt.post("/init/error", "", strings.NewReader(`{"errorType":"Runtime.ImportModuleError","errorMessage":"no numpy"}`), nil)
	rt.Close(errors.New("exit status 1"))
	if err := rt.Ready(t.Context()); err == nil || !strings.Contains(err.Error(), "Runtime.ImportModuleError: no numpy") {
		t.Errorf("got %v", err)
	}
}

func TestTimeoutEndsRequestAndInstance(t *testing.T) {
	f := newFunction(perigee.LambdaEvents{})
	f.timeout = 50 * time.Millisecond
	for _, stallsInResult := range []bool{false, true} {
		rt := start(t, f)
		_, done := rt.invoke(t.Context(), httptest.NewRecorder())
		body, stalled := io.Pipe()
		path := rt.next()
		if stallsInResult && path != "" {
			go rt.post(path+"/response", "", io.MultiReader(strings.NewReader("["), body), nil)
		}
		if err := <-done; kindOf(err) != abi.Deadline || rt.Ready(t.Context()) == nil {
			t.Errorf("got %v, and readiness %v", err, rt.Ready(t.Context()))
		}
		stalled.Close()
	}
}

func TestRequestFailsIfRuntimeExitsOrSkipsIt(t *testing.T) {
	rt := start(t, newFunction(perigee.LambdaEvents{}))
	_, skipped := rt.invoke(t.Context(), httptest.NewRecorder())
	rt.next()
	_, interrupted := rt.invoke(t.Context(), httptest.NewRecorder())
	rt.next()
	if err := <-skipped; kindOf(err) != abi.NoResponse {
		t.Errorf("skipped: %v", err)
	}
	rt.Close(errors.New("exit status 3"))
	if err := <-interrupted; kindOf(err) != abi.Trap || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("interrupted: %v", err)
	}
}

func TestStreamArrivesInPartsAndOutlivesItsClient(t *testing.T) {
	rt := start(t, newFunction(perigee.LambdaEvents{}))
	left := make(chan struct{})
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		context.AfterFunc(r.Context(), func() { close(left) })
		_, done := rt.invoke(r.Context(), w)
		<-done
	}))
	defer gateway.Close()
	rest, handler := io.Pipe()
	defer handler.Close()
	posted := make(chan int, 1)
	go func() {
		first := strings.NewReader(`{"statusCode":201,"cookies":["a=1"]}` + preludeDelimiter + "first\n")
		posted <- rt.post(rt.next()+"/response", preludeContentType, io.MultiReader(first, rest), nil)
	}()
	resp, err := http.Get(gateway.URL)
	if err != nil {
		t.Fatal(err)
	}
	if line, _ := bufio.NewReader(resp.Body).ReadString('\n'); line != "first\n" || resp.StatusCode != 201 || resp.Header.Get("Set-Cookie") != "a=1" {
		t.Errorf("got %d %v %q", resp.StatusCode, resp.Header, line)
	}
	resp.Body.Close()
	<-left
	handler.Write(make([]byte, maxPayloadBytes+1))
	handler.Close()
	if status := <-posted; status != http.StatusAccepted {
		t.Errorf("the runtime got status %d", status)
	}
}

func TestMostSpecificRouteShapesTheEvent(t *testing.T) {
	var events perigee.LambdaEvents
	for _, key := range []string{"ANY /users/{rest+}", "ANY /users/{id}", "GET /users/{id}", "ANY /users/me", "GET /"} {
		method, path, _ := strings.Cut(key, " ")
		events.Routes = append(events.Routes, perigee.LambdaRoute{Method: method, Path: path})
	}
	for request, want := range map[string]string{
		"GET /":            "GET / ",
		"GET /users/me":    "ANY /users/me ",
		"GET /users/a%2Fb": `GET /users/{id} {"id":"a/b"}`,
		"PUT /users/1":     `ANY /users/{id} {"id":"1"}`,
		"GET /users/1/2":   `ANY /users/{rest+} {"rest":"1/2"}`,
		"GET /users":       `{"message":"Not Found"}`,
		"POST /":           `{"message":"Not Found"}`,
	} {
		method, path, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		e, _ := newFunction(events).Event(w, httptest.NewRequest(method, path, nil))
		got := w.Body.String()
		if e != nil {
			var event struct {
				RouteKey       string
				PathParameters json.RawMessage
			}
			json.Unmarshal(e.payload, &event)
			got = event.RouteKey + " " + string(event.PathParameters)
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", request, got, want)
		}
	}
}

func TestOnlyTriggersReachHandlerWithoutHTTP(t *testing.T) {
	f := newFunction(perigee.LambdaEvents{HTTP: "off", Triggers: []perigee.LambdaTrigger{
		{Kind: "cron", ID: "a", Path: "/job"},
		{Kind: "cron", ID: "b", Path: "/job", Input: `{"full":true}`},
		{Kind: "queue", ID: "orders", Path: "/job", Name: "Orders"},
	}})
	for _, c := range [][3]string{{"", "a", "Not Found"}, {"cron", "a", "Scheduled Event"}, {"cron", "b", `{"full":true}`}, {"queue", "other", `:Orders"`}} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/prefix/job", strings.NewReader("hi"))
		r.Header = http.Header{headerTrigger: {c[0]}, "Ce-Source": {"/functions/shop/" + c[1]}, "Ce-Id": {"1"}}
		if e, _ := f.Event(w, r); e != nil {
			w.Write(e.payload)
		}
		if !strings.Contains(w.Body.String(), c[2]) {
			t.Errorf("%q: got %s", c, w.Body)
		}
	}
}

func TestLargeRequestIsRefused(t *testing.T) {
	body := strings.NewReader(strings.Repeat("x", maxPayloadBytes+1))
	for _, body := range []io.Reader{body, io.NopCloser(body)} { // the first is refused by its length, without being read
		w := httptest.NewRecorder()
		if e, err := newFunction(perigee.LambdaEvents{}).Event(w, httptest.NewRequest("POST", "/", body)); e != nil || w.Code != 413 {
			t.Errorf("got status %d, %v", w.Code, err)
		}
	}
}

func TestOwnVariablesWinExceptForAPIAddress(t *testing.T) {
	env := newFunction(perigee.LambdaEvents{}).Env("127.0.0.1:9001", []string{"AWS_DEFAULT_REGION=eu-west-1", "AWS_LAMBDA_RUNTIME_API=old", "LAMBDA_TASK_ROOT=/srv"})
	for pair, want := range map[string]bool{
		"AWS_REGION=eu-west-1": true, "AWS_LAMBDA_FUNCTION_MEMORY_SIZE=256": true, "AWS_LAMBDA_RUNTIME_API=127.0.0.1:9001": true,
		"AWS_LAMBDA_RUNTIME_API=old": false, "LAMBDA_TASK_ROOT=/var/task": false,
	} {
		if slices.Contains(env, pair) != want {
			t.Errorf("%s: got %q", pair, env)
		}
	}
}

func FuzzResultBecomesValidResponseOrGuestError(f *testing.F) {
	f.Add(`{"statusCode":200,"headers":{"a":"b"}}`+preludeDelimiter+"body", true)
	f.Add("null"+preludeDelimiter, true)
	f.Add(`{"statusCode":404,"cookies":["a"]}`, false)
	f.Fuzz(func(t *testing.T, result string, streamed bool) {
		w, post := httptest.NewRecorder(), httptest.NewRequest("POST", "/response", strings.NewReader(result))
		if streamed {
			post.Header.Set("Content-Type", preludeContentType)
		}
		e := &Event{request: httptest.NewRequest("GET", "/", nil)}
		response, err := e.readResult(w, post)
		if response != nil {
			err = writeResponse(w, response)
		}
		if (err != nil && !errors.As(err, new(*abi.GuestError))) || w.Code < 200 || w.Code > 599 {
			t.Errorf("got status %d, %v", w.Code, err)
		}
	})
}
