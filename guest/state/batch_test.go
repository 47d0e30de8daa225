package state

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/guest/queue"
)

// stub records requests and gives each the same response.
type stub struct {
	status            int
	contentType, body string
	requests          []string
}

func newStub(t *testing.T, status int, body string) *stub {
	s := &stub{status: status, body: body}
	before := http.DefaultTransport
	http.DefaultTransport = s
	t.Cleanup(func() { http.DefaultTransport = before })
	return s
}

func (s *stub) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	s.requests = append(s.requests, strings.TrimSpace(fmt.Sprintf("%s %s %s", r.Method, r.URL, body)))
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", s.contentType)
	w.WriteHeader(s.status)
	w.WriteString(s.body)
	return w.Result(), err
}

func (s *stub) expect(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(s.requests, want) {
		t.Errorf("requests:\n got %s\nwant %s", s.requests, want)
	}
}

func TestBatchCommitEncodesOperationsAndDecodesResults(t *testing.T) {
	s := newStub(t, http.StatusOK, `{"results":[{"id":"m"},{},{},{"etag":"e1"},{"etag":"e2"},
		{"etag":"e3","value":"9223372036854775807"},{"etag":"e4","value":"-1"},{},{"id":"n"}]}`)
	const stock, orders = Bucket("stock"), Bucket("orders")
	var b Batch
	b.Send("jobs", queue.Message{ID: "m", Data: []byte("hi"), Type: "text/plain", Delay: 1500 * time.Millisecond})
	b.Check(stock, "a", `"1-2"`)
	b.Check(orders, "b", "")
	value := []byte{0xff}
	b.Put(orders, "b", value)
	value[0] = 0 // the batch has its own copy
	b.PutTTL(stock, "c", nil, time.Minute)
	b.Add(stock, "n", 0)
	b.AddTTL(stock, "m", -1, time.Millisecond)
	b.Delete(stock, "d")
	b.Send("jobs", queue.Message{})
	got, err := b.Commit(t.Context())
	want := []Result{{ID: "m"}, {}, {}, {ETag: "e1"}, {ETag: "e2"}, {ETag: "e3", Sum: 1<<63 - 1}, {ETag: "e4", Sum: -1}, {}, {ID: "n"}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("Commit = %v, %v, want %v", got, err, want)
	}
	s.expect(t, `POST http://stock.state.internal/?batch {"operations":[`+strings.Join([]string{
		`{"op":"send","queue":"jobs","id":"m","base64":"aGk=","type":"text/plain","delay":"1.5s"}`,
		`{"op":"check","bucket":"stock","key":"a","etag":"\"1-2\""}`,
		`{"op":"check","bucket":"orders","key":"b","etag":null}`,
		`{"op":"put","bucket":"orders","key":"b","base64":"/w==","type":"application/octet-stream"}`,
		`{"op":"put","bucket":"stock","key":"c","base64":"","type":"application/octet-stream","ttl":"60s"}`,
		`{"op":"add","bucket":"stock","key":"n","delta":0}`,
		`{"op":"add","bucket":"stock","key":"m","delta":-1,"ttl":"1s"}`,
		`{"op":"delete","bucket":"stock","key":"d"}`,
		`{"op":"send","queue":"jobs","base64":""}`,
	}, ",")+"]}")
}

func TestBatchCommitReturnsErrChangedOnlyForFailedPrecondition(t *testing.T) {
	s := newStub(t, 0, "reason")
	var b Batch
	b.Check("stock", "a", "*")
	for _, s.status = range []int{400, 404, 409, 412, 507} {
		if _, err := b.Commit(t.Context()); err == nil || errors.Is(err, ErrChanged) != (s.status == 412) {
			t.Errorf("status %d: got %v", s.status, err)
		}
	}
}

func TestInvalidBatchIsNotSent(t *testing.T) {
	s := newStub(t, http.StatusOK, "")
	if results, err := new(Batch).Commit(t.Context()); results != nil || err != nil {
		t.Errorf("empty batch: got %v, %v", results, err)
	}
	for want, build := range map[string]func(*Batch){
		"no bucket":       func(b *Batch) { b.Send("jobs", queue.Message{}) },
		"not valid UTF-8": func(b *Batch) { b.Delete("stock", "\xff") },
		"Encoding":        func(b *Batch) { b.Send("jobs", queue.Message{Encoding: "gzip"}); b.Delete("stock", "a") },
		"invalid TTL":     func(b *Batch) { b.PutTTL("stock", "a", nil, 0) },
		"name is empty":   func(b *Batch) { b.Delete("stock", "a"); b.Delete("", "a") },
	} {
		var b Batch
		build(&b)
		if _, err := b.Commit(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	s.expect(t)
}
