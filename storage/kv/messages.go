package kv

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// Messages is the bucket that holds the messages of a function's queues. A manifest cannot declare it, so guests cannot
// reach it. It exchanges many entries per request:
//
//	POST /                     adds messages, except those whose key exists or was deleted in the last ForgetMessages
//	DELETE /                   records the outcome of deliveries, even if the disk is full
//	GET /?prefix=P&from=N      returns up to 1,000 messages from a position on
//	GET /?counts               returns the number of messages in each queue
const Messages = nats.MessageBucket

// ForgetMessages is how long the key of a delivered message is remembered, to detect duplicates.
const ForgetMessages = time.Hour

// Undelivered is the Type of the tombstone that a purged or dead-lettered message leaves behind. Unlike the tombstone
// of a delivered message, it does not cause a later message with the same key to be dropped as a duplicate.
const Undelivered = "undelivered"

const (
	entriesMediaType        = "application/vnd.perigee.entries" // a sequence of entries in the format of nats.Write
	headerNextPosition      = "Perigee-Next"                    // the position after the entries of a response
	headerHasMore           = "Perigee-More"                    // "true" if there are entries from that position on
	maxMessageTransferBytes = nats.MaxValue / 2
)

func isQueueMessageRequest(r *http.Request) bool {
	return strings.TrimPrefix(r.URL.Path, "/") == "" && r.Header.Get("Content-Type") == entriesMediaType
}

func decodeEntries(data []byte) (list []*store.Entry, err error) {
	for in := bufio.NewReader(bytes.NewReader(data)); ; {
		e, err := nats.Read(in)
		if errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return list, nil
		} else if err != nil {
			return nil, err
		}
		list = append(list, e)
	}
}

func messageCommand(r *http.Request) (*store.Command, error) {
	list, err := decodeEntries(bodyOf(r))
	if err != nil {
		return nil, badRequest("invalid list of messages: %v", err)
	}
	c := &store.Command{}
	for _, e := range list {
		op := store.Op{Kind: store.OpPut, Bucket: Messages, Limits: messageLimits, Key: e.Key, Type: e.Type, Value: e.Value}
		if e.Removed {
			op.Kind = store.OpTombstone
		} else if r.Method == http.MethodPost {
			op.Kind = store.OpInsert
		}
		c.Ops = append(c.Ops, op)
	}
	return c, nil
}

func serveMessageRead(k localKeyspace, r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	if q.Has("counts") {
		counts := map[string]int{}
		if k.bucket != nil {
			counts = k.tx.Counts(k.bucket)
		}
		return group.RespondJSON(r, counts)
	}
	from, err := strconv.ParseUint(q.Get("from"), 10, 64)
	if err != nil {
		return nil, badRequest("invalid from parameter: %v", err)
	}
	list, next, err := k.scan(store.Range{Prefix: q.Get("prefix"), From: from, Limit: maxKeysPerPage, Values: true})
	var body bytes.Buffer
	for _, e := range list {
		err = errors.Join(err, nats.Write(&body, e))
	}
	from = max(from, next)
	if next == 0 && k.bucket != nil {
		from = k.bucket.Next
	}
	h := http.Header{headerNextPosition: {strconv.FormatUint(from, 10)}, headerHasMore: {strconv.FormatBool(next > 0)}}
	return group.Respond(r, http.StatusOK, h, body.Bytes()), err
}

// Post adds messages to a function's queues, and returns once they are stored like any other write. It ignores a message
// whose key exists or was delivered in the last ForgetMessages. After an error, some of them may have been stored.
func (s *Service) Post(ctx context.Context, function string, list []*store.Entry) error {
	// The caller has checked that the queue is declared, possibly by a revision that is still in its health check.
	return s.writeMessages(withBucketSettings(ctx, perigee.Bucket{}), http.MethodPost, function, list)
}

// Settle records the outcome of deliveries: each entry removes a message or replaces it.
func (s *Service) Settle(ctx context.Context, function string, list []*store.Entry) error {
	return s.writeMessages(ctx, http.MethodDelete, function, list)
}

func (s *Service) writeMessages(ctx context.Context, method, function string, list []*store.Entry) error {
	for len(list) > 0 {
		var body bytes.Buffer
		n := 0
		for ; n < min(len(list), 4*maxKeysPerPage) && (n == 0 || body.Len()+len(list[n].Value) < maxMessageTransferBytes); n++ {
			if err := nats.Write(&body, list[n]); err != nil {
				return err
			}
		}
		if _, _, err := s.requestMessages(ctx, method, function, "", "", body.Bytes()); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}

// Since returns the messages whose keys have a prefix in write order, starting at the position from. next is the position
// for the following call, and more reports whether that call would find entries now.
func (s *Service) Since(ctx context.Context, function, prefix string, from uint64) (list []*store.Entry, next uint64, more bool, err error) {
	query := url.Values{"prefix": {prefix}, "from": {strconv.FormatUint(from, 10)}}.Encode()
	h, body, err := s.requestMessages(ctx, http.MethodGet, function, "", query, nil)
	if err != nil {
		return nil, 0, false, err
	}
	if list, err = decodeEntries(body); err != nil {
		return nil, 0, false, err
	}
	next, err = strconv.ParseUint(h.Get(headerNextPosition), 10, 64)
	return list, next, h.Get(headerHasMore) == "true", err
}

// Message returns the message with a key, or nil.
func (s *Service) Message(ctx context.Context, function, key string) (*store.Entry, error) {
	_, body, err := s.requestMessages(ctx, http.MethodGet, function, key, "", nil)
	if e, ok := errors.AsType[*MessageError](err); ok && e.Status == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &store.Entry{Key: key, Value: body}, nil
}

// CountMessages returns the exact number of messages in each of a function's queues that is not empty.
func (s *Service) CountMessages(ctx context.Context, function string) (counts map[string]int, err error) {
	_, body, err := s.requestMessages(ctx, http.MethodGet, function, "", "counts", nil)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(body, &counts)
	return counts, err
}

// MessageError is the primary's refusal of a request about messages.
type MessageError struct {
	Status int // an HTTP status
	Text   string
}

func (e *MessageError) Error() string { return e.Text }

func (s *Service) requestMessages(ctx context.Context, method, function, key, query string, body []byte) (http.Header, []byte, error) {
	r := newRequest(ctx, method, key, query, bytes.NewReader(body))
	r.Header.Set("Content-Type", entriesMediaType)
	resp, _ := s.Do(function, Messages, r) // the response describes the error
	if !isRead(r) {
		s.recordWrite(function, Messages, r, resp)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = &MessageError{resp.StatusCode, string(bytes.TrimSpace(answer))}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("messages of %s: %w", function, err)
	}
	return resp.Header, answer, nil
}

// News returns a channel that is closed after the next write to a function's queues; see Written.
func (s *Service) News(function string) <-chan struct{} { return s.Written(function, Messages) }

// Written returns a channel that is closed after the next write to a bucket. It returns nil if this node has no replica,
// and during an upgrade, while the previous process may still be delivering messages.
func (s *Service) Written(function, name string) <-chan struct{} {
	if g := s.groups.ReplicaOf(s.cfg.View(), function); g != nil && !s.groups.Upgrading() {
		return g.Written(s.storedName(context.Background(), function, name))
	}
	return nil
}
