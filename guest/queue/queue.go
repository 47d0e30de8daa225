// Package queue lets a Perigee function send messages and receive them from the queues that its manifest declares:
//
//	# perigee.toml
//	[[on]]
//	queue = "mail"
//	path  = "/send"
//
//	err := queue.Queue("mail").Send(r.Context(), queue.Message{ID: "order-17", Data: text})
//
//	http.Handle("POST /send", queue.Handler(func(ctx context.Context, m queue.Message) error { … }))
//
// Delivery is at least once. The package wraps HTTP requests to http://mail.queue.internal/, which functions in
// other languages can send directly.
package queue

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	_ "github.com/perigee-edge/perigee/guest/outbound" // enables http.DefaultClient
)

// Queue is the name of a queue. "mail.digest" is the queue mail of the function digest, which the manifest must
// list under outbound.
type Queue string

// Message is a queue message.
type Message struct {
	ID   string // identifies duplicates until an hour after delivery; default random
	Data []byte // up to 1 MiB
	Type string // the media type of Data, if known

	Delay time.Duration // for Send: postpones delivery, by up to 30 days
	Sent  time.Time     // for handlers: when the message was sent
	Try   int           // for handlers: the number of the attempt, starting at 1

	Encoding string // the Content-Encoding of Data, such as "gzip"; Data is not decompressed
}

// Send returns once the message is on disk. After an error, the message may or may not be queued; sending it
// again with the same ID is safe.
func (q Queue) Send(ctx context.Context, m Message) error {
	target := "http://" + string(q) + ".queue.internal/"
	if m.Delay > 0 {
		target += "?delay=" + m.Delay.String()
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(m.Data))
	if err != nil {
		return err
	}
	if m.ID != "" {
		r.Header.Set("Ce-Id", url.PathEscape(m.ID))
	}
	if m.Encoding != "" {
		r.Header.Set("Content-Encoding", m.Encoding)
	}
	if m.Type != "" {
		r.Header.Set("Content-Type", m.Type)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		return fmt.Errorf("queue %s: %s: %s", q, resp.Status, strings.TrimSpace(string(text)))
	}
	return nil
}

// batchMediaType is the media type of requests from triggers that set batch.
const batchMediaType = "application/cloudevents-batch+json"

// Handler calls handle for each message. If handle returns an error, the error is logged and the message is
// retried later. Requests from clients get 403.
func Handler(handle func(context.Context, Message) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Perigee-Trigger") == "" {
			http.Error(w, "this path accepts only queue deliveries", http.StatusForbidden)
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if r.Header.Get("Content-Type") == batchMediaType {
			handleBatch(w, r, body, handle)
			return
		}
		m := Message{ID: r.Header.Get("Ce-Id"), Data: body, Type: r.Header.Get("Content-Type")}
		if id, err := url.PathUnescape(m.ID); err == nil {
			m.ID = id
		}
		m.Encoding = r.Header.Get("Content-Encoding")
		m.Sent, _ = time.Parse(time.RFC3339Nano, r.Header.Get("Ce-Time"))
		m.Try, _ = strconv.Atoi(r.Header.Get("Ce-Try"))
		if err := handle(r.Context(), m); err != nil {
			fmt.Printf("message %s: %v\n", m.ID, err)
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
}

// batchedCloudEvent is a message in a batch.
type batchedCloudEvent struct {
	ID       string          `json:"id"`
	Time     string          `json:"time"` // a string, so that one invalid time does not fail the batch
	Encoding string          `json:"contentencoding"`
	Try      int             `json:"try"`
	Type     string          `json:"datacontenttype"`
	Data     json.RawMessage `json:"data"`
	Base64   []byte          `json:"data_base64"`
}

// message converts the event to a Message with the original data.
func (e *batchedCloudEvent) message() (m Message, err error) {
	m = Message{ID: e.ID, Data: e.Data, Type: e.Type, Encoding: e.Encoding, Try: e.Try}
	m.Sent, _ = time.Parse(time.RFC3339Nano, e.Time)
	kind, _, _ := strings.Cut(strings.ToLower(e.Type), ";")
	switch kind = strings.TrimSpace(kind); {
	case e.Base64 != nil:
		m.Data = e.Base64
	case e.Data != nil && kind != "" && kind != "application/json" && !strings.HasSuffix(kind, "+json"):
		var text string
		err = json.Unmarshal(e.Data, &text)
		m.Data = []byte(text)
	}
	return m, err
}

func handleBatch(w http.ResponseWriter, r *http.Request, body []byte, handle func(context.Context, Message) error) {
	var events []batchedCloudEvent
	if err := json.Unmarshal(body, &events); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	retry := []string{}
	for _, e := range events {
		m, err := e.message()
		if err == nil {
			err = handle(r.Context(), m)
		}
		if err != nil {
			fmt.Printf("message %s: %v\n", m.ID, err)
			retry = append(retry, m.ID)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]any{"retry": retry}) // the gateway detects a truncated response
}
