package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// Get returns the last entry of a key, which may say that it was removed. ErrNone = there never was one, or it is
// long gone.
func (b *Bucket) Get(key string) (*Entry, error) {
	e, err := b.found(b.engine.request("$JS.API.DIRECT.GET."+b.id+"."+b.subject(key), nil))
	if err != nil && !errors.Is(err, ErrNone) {
		err = fmt.Errorf("read %.80q: %w", key, err)
	}
	return e, err
}

// found reads the server's answer to a question for one message.
func (b *Bucket) found(m *nats.Msg, err error) (*Entry, error) {
	if err != nil {
		return nil, err
	}
	switch m.Header.Get("Status") {
	case "":
		return b.entry(m)
	case "404":
		return nil, ErrNone
	}
	return nil, errors.New(m.Header.Get("Description"))
}

// entry reads a message that the server found.
func (b *Bucket) entry(m *nats.Msg) (*Entry, error) {
	seq, err := strconv.ParseUint(m.Header.Get("Nats-Sequence"), 10, 64)
	if err != nil {
		return nil, err
	}
	at, err := time.Parse(time.RFC3339Nano, m.Header.Get("Nats-Time-Stamp"))
	if err != nil {
		return nil, err
	}
	return decode(keyOf(strings.TrimPrefix(m.Header.Get("Nats-Subject"), b.id+".")), m.Data, seq, at)
}

// maxPage is how many bytes of values end what one Scan reads.
const maxPage = 4 << 20

// Scan returns up to limit of the last entries of the keys with a prefix, in the order of their writes, beginning
// with the place from. next is where the rest begins; 0 = there is none. A key that is written meanwhile moves to
// the end, so that whoever goes on to the end misses none.
func (b *Bucket) Scan(prefix string, from uint64, limit int) (list []*Entry, next uint64, err error) {
	list, next, err = b.Log(prefix, from, limit)
	return latest(b, list), next, err
}

// Log is like Scan, with the earlier values that the bucket's history has.
func (b *Bucket) Log(prefix string, from uint64, limit int) (list []*Entry, next uint64, err error) {
	list, next, err = readPage(b.next, filterOf(b.id+".", prefix), from, limit)
	return withPrefix(list, prefix), next, err
}

func withPrefix(list []*Entry, prefix string) []*Entry {
	return slices.DeleteFunc(list, func(e *Entry) bool { return !strings.HasPrefix(e.Key, prefix) })
}

// List answers as Scan does. Where up to 1,024 keys are below the prefix's last "/" it asks the server's index for
// them, while Scan reads all that was written since from: that is quicker only near the end.
func (b *Bucket) List(prefix string, from uint64, limit int) (list []*Entry, next uint64, err error) {
	filter := filterOf(b.id+".", prefix)
	if _, wide := b.wide.Load(filter); !wide && filter != anySubject {
		if list, next, err = b.lookUp(filter, from, limit); !errors.Is(err, errWide) {
			return withPrefix(list, prefix), next, err
		}
		b.wide.Store(filter, true)
	}
	return b.Scan(prefix, from, limit)
}

var errWide = errors.New("too many keys for the index")

// lookUp returns the last entries of the few subjects that fit a filter.
func (b *Bucket) lookUp(filter string, from uint64, limit int) (list []*Entry, next uint64, err error) {
	request, err := json.Marshal(server.JSApiMsgGetRequest{Seq: from, MultiLastFor: []string{filter}, Batch: limit, MaxBytes: maxPage})
	if err != nil {
		return nil, 0, err
	}
	conn, done := b.engine.connection()
	defer done()
	answers, err := conn.SubscribeSync(nats.NewInbox())
	if err != nil {
		return nil, 0, fmt.Errorf("list keys: %w", err)
	}
	defer func() { _ = answers.Unsubscribe() }()
	if err := conn.PublishRequest("$JS.API.DIRECT.GET."+b.id, answers.Subject, request); err != nil {
		return nil, 0, fmt.Errorf("list keys: %w", err)
	}
	for {
		m, err := answers.NextMsg(requestTime)
		if err != nil {
			return nil, 0, fmt.Errorf("list keys: %w", err)
		}
		switch status := m.Header.Get("Status"); {
		case status == "204" && len(list) > 0 && m.Header.Get("Nats-Num-Pending") != "0":
			return list, list[len(list)-1].Seq + 1, nil
		case status == "204" || m.Header.Get("Description") == "No Results":
			return list, 0, nil
		case status != "": // also where one can't be read, which Scan leaves out
			return nil, 0, errWide
		}
		e, err := b.entry(m)
		if err != nil {
			return nil, 0, err
		}
		list = append(list, e)
	}
}

// History returns the entries that the bucket has of one key, the oldest first.
func (b *Bucket) History(key string) ([]*Entry, error) { return readAll(b.next, b.subject(key)) }

// nextFunc returns the first entry from a place on whose subject fits a filter; ErrNone = there is none.
type nextFunc func(filter string, from uint64) (*Entry, error)

func (b *Bucket) next(filter string, from uint64) (*Entry, error) {
	request, err := json.Marshal(server.JSApiMsgGetRequest{Seq: from, NextFor: filter})
	if err != nil {
		return nil, err
	}
	return b.found(b.engine.request("$JS.API.DIRECT.GET."+b.id, request))
}

// readPage returns entries whose subjects fit a filter, and where the rest begins. It asks for one after the other: for
// each batch the server counts all that come later, which takes a second for each million keys.
func readPage(next nextFunc, filter string, from uint64, limit int) (list []*Entry, rest uint64, err error) {
	for size := 0; ; {
		e, err := next(filter, max(from, 1))
		switch {
		case errors.Is(err, ErrNone):
			return list, 0, nil
		case err != nil:
			return nil, 0, fmt.Errorf("list keys: %w", err)
		case len(list) == limit || size > maxPage:
			return list, e.Seq, nil
		}
		list, from, size = append(list, e), e.Seq+1, size+len(e.Value)
	}
}

// readAll returns the entries of a subject.
func readAll(next nextFunc, subject string) (list []*Entry, err error) {
	for from := uint64(1); from > 0; {
		var page []*Entry
		if page, from, err = readPage(next, subject, from, math.MaxInt); err != nil {
			return nil, err
		}
		list = append(list, page...)
	}
	return list, nil
}

// getter is a Bucket or a RemoteBucket.
type getter interface {
	Info() Info
	Get(key string) (*Entry, error)
}

// latest leaves out earlier values of keys.
func latest(b getter, list []*Entry) []*Entry {
	if b.Info().Limits.History == 0 {
		return list
	}
	return current(b, list)
}

// current keeps only the entries that Get would return.
func current(b getter, list []*Entry) []*Entry {
	return slices.DeleteFunc(list, func(e *Entry) bool {
		last, err := b.Get(e.Key)
		return err == nil && last.Seq != e.Seq
	})
}
