// Package queue lets a Perigee function send messages, and take those of the queues that its manifest declares:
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
// Each message comes at least once. It is HTTP to http://mail.queue.internal/ underneath, which other languages can send
// themselves.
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

	_ "github.com/perigee-edge/perigee/guest/outbound" // http.DefaultClient works
)

// Queue is the name of a queue; "mail.digest" is that of the function digest, which the manifest lists under outbound.
type Queue string

// Message is one in a queue.
type Message struct {
	ID   string // to know a message by that comes twice; "" = Send makes one. One that was sent before, up to an hour after it was taken, is not taken again
	Data []byte // up to 1 MiB, with the fields below
	Type string // media type of Data; "" = not told

	Delay time.Duration // for Send: the message comes so much later, up to 30 days
	Sent  time.Time     // for handlers: when
	Try   int           // for handlers: 1, 2, …

	Encoding string // the Content-Encoding of Data, such as "gzip"; Data is not decompressed
}

// Send returns when a message is on a disk. After an error it may be there or not; to send it again with the same ID does no
// harm.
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

// batchType is that of requests with several messages: those of triggers with batch.
const batchType = "application/cloudevents-batch+json"

// Handler takes messages. One for which take returns an error comes again later, and is logged. Requests of clients are
// refused.
func Handler(take func(context.Context, Message) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Perigee-Trigger") == "" {
			http.Error(w, "only a queue may ask for this", http.StatusForbidden)
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if r.Header.Get("Content-Type") == batchType {
			takeAll(w, r, body, take)
			return
		}
		m := Message{ID: r.Header.Get("Ce-Id"), Data: body, Type: r.Header.Get("Content-Type")}
		if id, err := url.PathUnescape(m.ID); err == nil {
			m.ID = id
		}
		m.Encoding = r.Header.Get("Content-Encoding")
		m.Sent, _ = time.Parse(time.RFC3339Nano, r.Header.Get("Ce-Time"))
		m.Try, _ = strconv.Atoi(r.Header.Get("Ce-Try"))
		if err := take(r.Context(), m); err != nil {
			fmt.Printf("message %s: %v\n", m.ID, err)
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
}

// event is a message in a batch.
type event struct {
	ID       string          `json:"id"`
	Time     string          `json:"time"` // a string, so that one invalid time does not fail the batch
	Encoding string          `json:"contentencoding"`
	Try      int             `json:"try"`
	Type     string          `json:"datacontenttype"`
	Data     json.RawMessage `json:"data"`
	Base64   []byte          `json:"data_base64"`
}

// message returns the event with its data as they were sent.
func (e *event) message() (m Message, err error) {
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

func takeAll(w http.ResponseWriter, r *http.Request, body []byte, take func(context.Context, Message) error) {
	var events []event
	if err := json.Unmarshal(body, &events); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	again := []string{}
	for _, e := range events {
		m, err := e.message()
		if err == nil {
			err = take(r.Context(), m)
		}
		if err != nil {
			fmt.Printf("message %s: %v\n", m.ID, err)
			again = append(again, m.ID)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]any{"retry": again}) // the gateway notices
}
