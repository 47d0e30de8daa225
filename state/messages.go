package state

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
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// Messages is the bucket in which messages for a function's triggers wait. It is none that a manifest can name, so guests
// don't reach it. What it takes and gives are many entries at once:
//
//	POST /                     new ones; those whose key has an entry, or had one in the last ForgetMessages, are left out
//	DELETE /                   what became of others, also where the disk is full
//	GET /?prefix=P&from=N      up to a thousand of those written since that are not gone
const Messages = "_queue"

// ForgetMessages is how long the key of a message that is gone stays known.
const ForgetMessages = time.Hour

// Undelivered is the Type of the removed entry that a purged or dead-lettered message leaves behind. Such an
// entry does not make a later message with the same key a duplicate.
const Undelivered = "undelivered"

const (
	entriesType = "application/vnd.perigee.entries" // one after the other, as engine.Entry.Write writes them
	fieldNext   = "Perigee-Next"                    // where the entries after those in a response begin
	fieldMore   = "Perigee-More"                    // "true" = there are some
	maxPost     = engine.MaxValue / 2
)

// news tells of writes. The zero news is ready.
type news struct {
	mu   sync.Mutex    // guards next
	next chan struct{} // closed at the next write; nil = nobody waits
}

func (n *news) wait() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next == nil {
		n.next = make(chan struct{})
	}
	return n.next
}

func (n *news) tell() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next != nil {
		close(n.next)
		n.next = nil
	}
}

// exchange answers a request about many entries.
func (b *bucket) exchange(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return b.since(r)
	}
	var list []*engine.Entry
	for in := bufio.NewReader(r.Body); ; {
		e, err := engine.Read(in)
		if errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			break
		}
		if err != nil {
			return nil, &problem{http.StatusBadRequest, err.Error()}
		}
		e.Version, e.Time = engine.Version{Number: b.Info().Number}, time.Now().UTC().Truncate(time.Millisecond)
		list = append(list, e)
	}
	if r.Method == http.MethodPost {
		defer b.lockAll(list)()
		var err error
		if list, err = b.unknown(list); err != nil {
			return nil, err
		}
	}
	var err error
	switch {
	case len(list) == 1:
		_, err = b.Put(list[0])
	case r.Method == http.MethodPost:
		err = b.PutNew(list)
	default:
		err = b.PutAll(list)
	}
	b.news.tell()
	if err != nil {
		return nil, err
	}
	return respond(r, http.StatusNoContent, http.Header{}, nil), nil
}

// lockAll takes the locks of the entries' keys, in an order that all keep, and returns what gives them back.
func (b *bucket) lockAll(list []*engine.Entry) (unlock func()) {
	var locks []int
	for _, e := range list {
		locks = append(locks, b.lockOf(e.Key))
	}
	slices.Sort(locks)
	locks = slices.Compact(locks)
	for _, i := range locks {
		b.locks[i].Lock()
	}
	return func() {
		for _, i := range locks {
			b.locks[i].Unlock()
		}
	}
}

// unknown returns the entries whose key has none, the first of each.
func (b *bucket) unknown(list []*engine.Entry) (out []*engine.Entry, err error) {
	seen := map[string]bool{}
	for _, e := range list {
		if seen[e.Key] {
			continue
		}
		seen[e.Key] = true
		switch old, err := b.Get(e.Key); {
		case errors.Is(err, engine.ErrNone), err == nil && old.Removed && old.Type == Undelivered:
			out = append(out, e)
		case err != nil:
			return nil, err
		}
	}
	return out, nil
}

// maxPages is how many pages a request looks through for messages of one line.
const maxPages = 32

func (b *bucket) since(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	from, err := strconv.ParseUint(q.Get("from"), 10, 64)
	if err != nil {
		return nil, &problem{http.StatusBadRequest, err.Error()}
	}
	var body bytes.Buffer
	more := uint64(1)
	for pages := 0; more > 0 && body.Len() == 0 && pages < maxPages; pages++ {
		var list []*engine.Entry
		if list, more, err = b.Log("", from, logLimit); err != nil { // of all: the engine is quicker at that
			return nil, err
		}
		for _, e := range list {
			from = e.Seq + 1
			if e.Removed || !strings.HasPrefix(e.Key, q.Get("prefix")) {
				continue
			}
			if err := e.Write(&body); err != nil {
				return nil, err
			}
		}
	}
	h := http.Header{fieldNext: {strconv.FormatUint(from, 10)}, fieldMore: {strconv.FormatBool(more > 0)}}
	return respond(r, http.StatusOK, h, body.Bytes()), nil
}

// Post has the home keep messages of a function, and returns when they are on its disk. Those whose key it has, or had in
// the last ForgetMessages, change nothing. It may have kept some of them if there is an error.
func (s *Service) Post(ctx context.Context, function string, list []*engine.Entry) error {
	// The caller has checked that the queue is declared, possibly by a revision that is still in its health check.
	ctx = withDeclaration(ctx, perigee.Bucket{})
	return s.exchange(ctx, http.MethodPost, function, list)
}

// Settle has the home write what became of messages: an entry that is removed, or another value.
func (s *Service) Settle(ctx context.Context, function string, list []*engine.Entry) error {
	return s.exchange(ctx, http.MethodDelete, function, list)
}

func (s *Service) exchange(ctx context.Context, method, function string, list []*engine.Entry) error {
	for len(list) > 0 {
		var body bytes.Buffer
		n := 0
		for ; n < len(list) && (n == 0 || body.Len()+len(list[n].Value) < maxPost); n++ {
			if err := list[n].Write(&body); err != nil {
				return err
			}
		}
		if _, _, err := s.askMessages(ctx, method, function, &url.URL{Path: "/"}, body.Bytes()); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}

// Since returns messages whose keys have a prefix, in the order in which they were written, and from where on to ask for
// what comes after them; more = there is something already.
func (s *Service) Since(ctx context.Context, function, prefix string, from uint64) (list []*engine.Entry, next uint64, more bool, err error) {
	query := url.Values{"prefix": {prefix}, "from": {strconv.FormatUint(from, 10)}}.Encode()
	h, body, err := s.askMessages(ctx, http.MethodGet, function, &url.URL{Path: "/", RawQuery: query}, nil)
	if err != nil {
		return nil, 0, false, err
	}
	for in := bufio.NewReader(bytes.NewReader(body)); ; {
		e, err := engine.Read(in)
		if err != nil {
			if errors.Is(err, io.ErrUnexpectedEOF) || !errors.Is(err, io.EOF) {
				return nil, 0, false, err
			}
			break
		}
		list = append(list, e)
	}
	next, err = strconv.ParseUint(h.Get(fieldNext), 10, 64)
	return list, next, h.Get(fieldMore) == "true", err
}

// Message returns what a key has; nil = nothing.
func (s *Service) Message(ctx context.Context, function, key string) (*engine.Entry, error) {
	_, body, err := s.askMessages(ctx, http.MethodGet, function, &url.URL{Path: "/" + key}, nil)
	if e := (*MessageError)(nil); errors.As(err, &e) && e.Status == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &engine.Entry{Key: key, Value: body}, nil
}

// CountMessages counts the messages whose keys start with prefix, using the engine's key index. It reads one
// page of keys; more reports that n is only a lower bound.
func (s *Service) CountMessages(ctx context.Context, function, prefix string) (n int, more bool, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://bucket/?prefix="+url.QueryEscape(prefix), nil)
	if err != nil {
		return 0, false, err
	}
	resp, _ := s.Do(function, Messages, r) // the response describes the error
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, false, fmt.Errorf("count messages of %s: %s", function, resp.Status)
	}
	var page List
	err = json.NewDecoder(resp.Body).Decode(&page)
	return len(page.Keys), page.Next != "", err
}

// MessageError says why the home did not answer about messages as it was asked to.
type MessageError struct {
	Status int // as HTTP has it
	Text   string
}

func (e *MessageError) Error() string { return e.Text }

func (s *Service) askMessages(ctx context.Context, method, function string, u *url.URL, body []byte) (http.Header, []byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://bucket", bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	r.URL = u
	r.Header.Set("Content-Type", entriesType)
	resp, _ := s.Do(function, Messages, r) // the response tells the error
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

// News returns a channel that is closed when messages of a function are written here; nil = another process or node has
// them.
func (s *Service) News(function string) <-chan struct{} { return s.Written(function, Messages) }

// Written is News for any bucket.
func (s *Service) Written(function, name string) <-chan struct{} {
	p := s.here(function)
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.buckets[name]; b != nil {
		return b.news.wait()
	}
	return nil
}
