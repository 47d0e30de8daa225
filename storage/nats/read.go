package nats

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

	"github.com/perigee-edge/perigee/storage/store"
)

// Get returns the latest entry of a key, which may be a tombstone. It returns ErrNone if the key never existed or its
// entry has expired.
func (b *Bucket) Get(key string) (*store.Entry, error) {
	e, err := b.parseGetReply(b.engine.request("$JS.API.DIRECT.GET."+b.id+"."+b.subject(key), nil))
	if err != nil && !errors.Is(err, ErrNone) {
		err = fmt.Errorf("read %.80q: %w", key, err)
	}
	return e, err
}

// parseGetReply parses the server's reply to a request for one message.
func (b *Bucket) parseGetReply(m *nats.Msg, err error) (*store.Entry, error) {
	if err != nil {
		return nil, err
	}
	switch m.Header.Get("Status") {
	case "":
		return b.parseEntry(m)
	case "404":
		return nil, ErrNone
	}
	return nil, errors.New(m.Header.Get("Description"))
}

// parseEntry parses a stored message that the server returned.
func (b *Bucket) parseEntry(m *nats.Msg) (*store.Entry, error) {
	seq, err := strconv.ParseUint(m.Header.Get("Nats-Sequence"), 10, 64)
	if err != nil {
		return nil, err
	}
	at, err := time.Parse(time.RFC3339Nano, m.Header.Get("Nats-Time-Stamp"))
	if err != nil {
		return nil, err
	}
	return decode(subjectToKey(strings.TrimPrefix(m.Header.Get("Nats-Subject"), b.id+".")), m.Data, seq, at)
}

// maxPageBytes is the total size of values at which Scan ends a page.
const maxPageBytes = 4 << 20

// Scan returns the latest entries of up to limit keys with a prefix, in write order, starting at sequence number from.
// The following page starts at next, which is 0 after the last page. A key that is written during a scan moves to the
// end, so a caller that reads all pages misses no key.
func (b *Bucket) Scan(prefix string, from uint64, limit int) (list []*store.Entry, next uint64, err error) {
	list, next, err = b.Log(prefix, from, limit)
	return withoutHistory(b, list), next, err
}

// Log is like Scan, but includes the previous values in the bucket's history.
func (b *Bucket) Log(prefix string, from uint64, limit int) (list []*store.Entry, next uint64, err error) {
	list, next, err = readPage(b.nextEntry, subjectFilter(b.id+".", prefix), from, limit)
	return withPrefix(list, prefix), next, err
}

func withPrefix(list []*store.Entry, prefix string) []*store.Entry {
	return slices.DeleteFunc(list, func(e *store.Entry) bool { return !strings.HasPrefix(e.Key, prefix) })
}

// List returns the same result as Scan. If at most 1,024 keys are under the prefix's last "/", it looks them up in the
// server's index. Scan instead reads everything written since from, which is faster only near the end of the stream.
func (b *Bucket) List(prefix string, from uint64, limit int) (list []*store.Entry, next uint64, err error) {
	filter := subjectFilter(b.id+".", prefix)
	if _, wide := b.filtersTooWideForIndex.Load(filter); !wide && filter != matchAllSubjects {
		if list, next, err = b.listFromIndex(filter, from, limit); !errors.Is(err, errTooManyKeys) {
			return withPrefix(list, prefix), next, err
		}
		b.filtersTooWideForIndex.Store(filter, true)
	}
	return b.Scan(prefix, from, limit)
}

var errTooManyKeys = errors.New("too many keys to list from the NATS subject index")

// listFromIndex returns the latest entries of the subjects that match a filter. It returns errTooManyKeys if the index
// cannot list them.
func (b *Bucket) listFromIndex(filter string, from uint64, limit int) (list []*store.Entry, next uint64, err error) {
	request, err := json.Marshal(server.JSApiMsgGetRequest{
		Seq:          from,
		MultiLastFor: []string{filter},
		Batch:        limit,
		MaxBytes:     maxPageBytes,
	})
	if err != nil {
		return nil, 0, err
	}
	conn, done := b.engine.acquireConn()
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
		m, err := answers.NextMsg(requestTimeout)
		if err != nil {
			return nil, 0, fmt.Errorf("list keys: %w", err)
		}
		switch status := m.Header.Get("Status"); {
		case status == "204" && len(list) > 0 && m.Header.Get("Nats-Num-Pending") != "0":
			return list, list[len(list)-1].Position + 1, nil
		case status == "204" || m.Header.Get("Description") == "No Results":
			return list, 0, nil
		case status != "": // also happens if an entry is unreadable, which Scan skips
			return nil, 0, errTooManyKeys
		}
		e, err := b.parseEntry(m)
		if err != nil {
			return nil, 0, err
		}
		list = append(list, e)
	}
}

// History returns the stored entries of a key, oldest first.
func (b *Bucket) History(key string) ([]*store.Entry, error) {
	return readAll(b.nextEntry, b.subject(key))
}

// nextEntryFunc returns the first entry at or after a sequence number whose subject matches a filter, or ErrNone.
type nextEntryFunc func(filter string, from uint64) (*store.Entry, error)

func (b *Bucket) nextEntry(filter string, from uint64) (*store.Entry, error) {
	request, err := json.Marshal(server.JSApiMsgGetRequest{Seq: from, NextFor: filter})
	if err != nil {
		return nil, err
	}
	return b.parseGetReply(b.engine.request("$JS.API.DIRECT.GET."+b.id, request))
}

// readPage returns entries whose subjects match a filter, and the sequence number at which the next page starts. It
// requests one entry at a time, because for a batch the server counts all later entries, which takes one second per
// million keys.
func readPage(next nextEntryFunc, filter string, from uint64, limit int) (list []*store.Entry, rest uint64, err error) {
	for size := 0; ; {
		e, err := next(filter, max(from, 1))
		switch {
		case errors.Is(err, ErrNone):
			return list, 0, nil
		case err != nil:
			return nil, 0, fmt.Errorf("list keys: %w", err)
		case len(list) == limit || size > maxPageBytes:
			return list, e.Position, nil
		}
		list, from, size = append(list, e), e.Position+1, size+len(e.Value)
	}
}

// readAll returns all entries of a subject.
func readAll(next nextEntryFunc, subject string) (list []*store.Entry, err error) {
	for from := uint64(1); from > 0; {
		var page []*store.Entry
		if page, from, err = readPage(next, subject, from, math.MaxInt); err != nil {
			return nil, err
		}
		list = append(list, page...)
	}
	return list, nil
}

// entryGetter is implemented by Bucket and RemoteBucket.
type entryGetter interface {
	Info() Info
	Get(key string) (*store.Entry, error)
}

// withoutHistory removes the previous values of keys from list.
func withoutHistory(b entryGetter, list []*store.Entry) []*store.Entry {
	if b.Info().Limits.History == 0 {
		return list
	}
	return filterCurrentEntries(b, list)
}

// filterCurrentEntries keeps only the entries that Get would return.
func filterCurrentEntries(b entryGetter, list []*store.Entry) []*store.Entry {
	return slices.DeleteFunc(list, func(e *store.Entry) bool {
		last, err := b.Get(e.Key)
		return err == nil && last.Position != e.Position
	})
}
