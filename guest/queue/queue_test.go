package queue

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// TestHandler: messages come one by one, also out of a batch, and those that fail are named.
func TestHandler(t *testing.T) {
	var got []string
	h := Handler(func(_ context.Context, m Message) error {
		got = append(got, m.ID+" "+string(m.Data))
		if string(m.Data) == "bad" {
			return errors.New("no")
		}
		return nil
	})
	ask := func(body string, header ...string) (int, string) {
		r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Code, strings.TrimSpace(w.Body.String())
	}
	if status, _ := ask("x"); status != http.StatusForbidden {
		t.Errorf("a client's request: %d", status)
	}
	if status, _ := ask("good", "Perigee-Trigger", "queue", "Ce-Id", "1%25"); status != http.StatusOK {
		t.Errorf("a good one: %d", status)
	}
	if status, _ := ask("bad", "Perigee-Trigger", "queue", "Ce-Id", "2"); status != http.StatusInternalServerError {
		t.Errorf("a bad one: %d", status)
	}
	batch := `[{"id":"3","datacontenttype":"text/plain","data":"bad"},{"id":"4","data":{"a":1},"datacontenttype":"application/json"},{"id":"5","data_base64":"eA=="}]`
	if status, text := ask(batch, "Perigee-Trigger", "queue", "Content-Type", batchType); status != http.StatusOK || text != `{"retry":["3"]}` {
		t.Errorf("a batch: %d %s", status, text)
	}
	if all := strings.Join(got, ", "); all != `1% good, 2 bad, 3 bad, 4 {"a":1}, 5 x` {
		t.Errorf("taken were %s", all)
	}
}

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestSend(t *testing.T) {
	before := http.DefaultClient.Transport
	defer func() { http.DefaultClient.Transport = before }()
	status := http.StatusAccepted
	http.DefaultClient.Transport = transport(func(r *http.Request) (*http.Response, error) {
		b, _ := io.ReadAll(r.Body)
		if got := r.URL.String() + " " + r.Header.Get("Ce-Id") + " " + string(b); got != "http://mail.queue.internal/?delay=1m0s 17%25 hello" {
			t.Errorf("sent %s", got)
		}
		return &http.Response{StatusCode: status, Status: "507 Insufficient Storage", Body: io.NopCloser(strings.NewReader("no room"))}, nil
	})
	m := Message{ID: "17%", Data: []byte("hello"), Delay: time.Minute}
	if err := Queue("mail").Send(t.Context(), m); err != nil {
		t.Error(err)
	}
	status = http.StatusInsufficientStorage
	if err := Queue("mail").Send(t.Context(), m); err == nil || !strings.Contains(err.Error(), "no room") {
		t.Errorf("a full disk: %v", err)
	}
}
