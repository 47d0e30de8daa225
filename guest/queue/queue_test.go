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

// TestHandlerReportsFailedMessagesOfBatch checks that the handler receives one message at a time, and that a batch
// response lists the failed ones.
func TestHandlerReportsFailedMessagesOfBatch(t *testing.T) {
	var got []string
	h := Handler(func(_ context.Context, m Message) error {
		got = append(got, m.ID+" "+string(m.Data))
		if string(m.Data) == "bad" {
			return errors.New("no")
		}
		return nil
	})
	post := func(body string, header ...string) (int, string) {
		r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Code, strings.TrimSpace(w.Body.String())
	}
	if status, _ := post("x"); status != http.StatusForbidden {
		t.Errorf("client request: status %d", status)
	}
	if status, _ := post("good", "Perigee-Trigger", "queue", "Ce-Id", "1%25"); status != http.StatusOK {
		t.Errorf("successful message: status %d", status)
	}
	if status, _ := post("bad", "Perigee-Trigger", "queue", "Ce-Id", "2"); status != http.StatusInternalServerError {
		t.Errorf("failed message: status %d", status)
	}
	batch := `[{"id":"3","datacontenttype":"text/plain","data":"bad"},{"id":"4","data":{"a":1},"datacontenttype":"application/json"},{"id":"5","data_base64":"eA=="}]`
	if status, text := post(batch, "Perigee-Trigger", "queue", "Content-Type", batchMediaType); status != http.StatusOK || text != `{"retry":["3"]}` {
		t.Errorf("batch: %d %s", status, text)
	}
	if all := strings.Join(got, ", "); all != `1% good, 2 bad, 3 bad, 4 {"a":1}, 5 x` {
		t.Errorf("handled messages: %s", all)
	}
}

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestSendPostsMessageAndReportsErrors(t *testing.T) {
	before := http.DefaultClient.Transport
	defer func() { http.DefaultClient.Transport = before }()
	status := http.StatusAccepted
	http.DefaultClient.Transport = transport(func(r *http.Request) (*http.Response, error) {
		b, _ := io.ReadAll(r.Body)
		if got := r.URL.String() + " " + r.Header.Get("Ce-Id") + " " + string(b); got != "http://mail.queue.internal/?delay=1m0s 17%25 hello" {
			t.Errorf("sent %s", got)
		}
		return &http.Response{StatusCode: status, Status: "507 Insufficient Storage", Body: io.NopCloser(strings.NewReader("disk full"))}, nil
	})
	m := Message{ID: "17%", Data: []byte("hello"), Delay: time.Minute}
	if err := Queue("mail").Send(t.Context(), m); err != nil {
		t.Error(err)
	}
	status = http.StatusInsufficientStorage
	if err := Queue("mail").Send(t.Context(), m); err == nil || !strings.Contains(err.Error(), "disk full") {
		t.Errorf("Send with a full disk: %v", err)
	}
}
