package kv

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A dump is a sequence of parts. Each part is a line of JSON (dumpHeader) followed by entries in the format of
// nats.Write, bucket by bucket in write order. A key that is written during the dump appears again in a later
// part, and the last part is read in one transaction, so the dump describes the state at that moment. Backups store the
// parts unchanged. State with more than buckets has another format (snapshot.go).

type dumpRequest struct {
	Next map[string]uint64 `json:"next"` // by bucket: the position at which to continue

	// Every request sets these markers, because a primary of release 0.10 reads them. This release does not.
	Once     bool `json:"once,omitempty"`
	Snapshot bool `json:"snapshot,omitempty"`
}

type dumpHeader struct {
	Number  uint64       `json:"number"` // highest primary generation (store.Version.Number) of any entry in the dump
	Whole   bool         `json:"whole"`  // this is the last part
	Buckets []dumpBucket `json:"buckets"`
	Sync    bool         `json:"sync,omitempty"`    // always set, because release 0.10 would restore the state as asynchronous
	Chooser string       `json:"chooser,omitempty"` // see store.Settings
	// Snapshot is set, with nothing else, if the buckets are not all of the data. Such a header is never stored.
	Snapshot bool `json:"snapshot,omitempty"`

	lastWrite time.Time // of the entries in this part
}

type dumpBucket struct {
	Name    string               `json:"name"`
	Limits  perigee.BucketLimits `json:"limits"`
	Entries int                  `json:"entries"`
	Next    uint64               `json:"next"`
}

const dumpPartTimeout = time.Minute

// Dump passes the state of a function to part, in pieces that Restore and Restorer accept. Each further cell has its own dump,
// under a name such as chat@3. Use DumpAll to get a matching set.
func (s *Service) Dump(ctx context.Context, function string, part func([]byte) error) error {
	err := s.dump(function, part, func(next map[string]uint64) ([]byte, error) { return s.fetchDumpPart(ctx, function, next) })
	if !errors.Is(err, errNeedsSnapshot) {
		return err
	}
	snapshot, err := s.groups.StreamCell(ctx, group.KeyNamed(function), "/state/snapshot/"+function, func() (io.ReadCloser, error) { return s.openCurrentSnapshot(ctx, function) })
	if err != nil {
		return err
	}
	return splitSnapshot(snapshot, part)
}

// DumpCopy is like Dump, but reads this node's replica without asking the primary. It returns when that copy was last
// known to be up to date, and the time of its newest entry. Either is zero if it is unknown.
func (s *Service) DumpCopy(function string, part func([]byte) error) (confirmed, lastWrite time.Time, err error) {
	g := s.groups.CellReplica(s.cfg.View(), group.KeyNamed(function))
	if g == nil || !g.Status().HasData {
		return confirmed, lastWrite, fmt.Errorf("node %s has no copy of the state of %s", s.cfg.Self.ID, function)
	}
	confirmed = g.Confirmed()
	err = s.dump(function, part, func(next map[string]uint64) ([]byte, error) {
		var header dumpHeader
		var entries bytes.Buffer
		if err := g.View(func(tx *store.Tx) (err error) { header, err = readDumpPart(tx, next, &entries); return err }); err != nil {
			return nil, err
		}
		lastWrite = clustertime.Later(lastWrite, header.lastWrite)
		return encodeDumpPart(header, &entries)
	})
	if errors.Is(err, errNeedsSnapshot) {
		err = splitSnapshot(openSnapshot(g), part)
	}
	return confirmed, lastWrite, err
}

// dump passes the parts that read returns to part, until the dump is whole. It returns errNeedsSnapshot only
// before the first part.
func (s *Service) dump(function string, part func([]byte) error, read func(next map[string]uint64) ([]byte, error)) error {
	key := group.KeyNamed(function)
	if err := s.checkDumpable(key); err != nil {
		return err
	}
	if key.Cell != 0 {
		return errNeedsSnapshot
	}
	var number uint64
	for next := map[string]uint64{}; ; {
		body, err := read(next)
		if err != nil {
			return err
		}
		line, _, _ := bytes.Cut(body, []byte("\n"))
		var header dumpHeader
		if err := json.Unmarshal(line, &header); err != nil {
			return fmt.Errorf("read the state of %s: %w", function, err)
		}
		if header.Snapshot && len(next) == 0 {
			return errNeedsSnapshot
		} else if header.Snapshot {
			return fmt.Errorf("%s got its first SQL database, blob store or object during the backup: try again", function)
		}
		if number != 0 && header.Number != number { // the state was converted or promoted, so log positions may have changed
			return fmt.Errorf("the state of %s was converted or promoted during the backup: try again", function)
		}
		if err := part(body); err != nil || header.Whole {
			return err
		}
		number = header.Number
		for _, b := range header.Buckets {
			next[b.Name] = b.Next
		}
	}
}

// fetchDumpPart asks the primary for the next part. Positions are the same on all replicas, so a dump survives a failover.
func (s *Service) fetchDumpPart(ctx context.Context, function string, next map[string]uint64) ([]byte, error) {
	text, _ := json.Marshal(dumpRequest{Next: next, Once: true, Snapshot: true}) // cannot fail, because the request holds only strings and numbers
	ctx, cancel := context.WithTimeout(ctx, dumpPartTimeout)
	defer cancel()
	return s.groups.Fetch(ctx, function, "/state/log/"+function, text, func() ([]byte, error) { return s.dumpPart(ctx, function, next) })
}

func (s *Service) serveDumpPart(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	var req dumpRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<20)).Decode(&req); err != nil {
		return nil, badRequest("invalid dump request: %v", err)
	}
	body, err := s.dumpPart(r.Context(), r.PathValue("function"), req.Next)
	return group.Respond(r, http.StatusOK, http.Header{}, body), err
}

func (s *Service) dumpPart(ctx context.Context, function string, next map[string]uint64) ([]byte, error) {
	if _, err := s.groups.AwaitStorage(ctx); err != nil {
		return nil, err
	}
	if err := s.groups.EnsureOpen(group.KeyNamed(function)); err != nil {
		return nil, err
	}

	g := s.groups.ReplicaOf(s.cfg.View(), function)
	if g == nil {
		return s.dumpUnconverted(function, next)
	}
	var header dumpHeader
	var entries bytes.Buffer
	err := g.Barrier(ctx)
	if err == nil {
		err = g.View(func(tx *store.Tx) (err error) { header, err = readDumpPart(tx, next, &entries); return err })
	}
	if errors.Is(err, replica.ErrNotLeader) || errors.Is(err, store.ErrDamaged) || errors.Is(err, store.ErrClosed) {
		return nil, s.groups.StorageError(function, g, err)
	} else if err != nil {
		return nil, err
	}
	return encodeDumpPart(header, &entries)
}

func encodeDumpPart(header dumpHeader, entries *bytes.Buffer) ([]byte, error) {
	line, err := json.Marshal(header)
	return append(append(line, '\n'), entries.Bytes()...), err
}

func readDumpPart(tx *store.Tx, next map[string]uint64, entries *bytes.Buffer) (dumpHeader, error) {
	if !tx.HasOnlyBuckets() || tx.Settings().Restore.Pending || tx.Meta(provenanceRecord, new(provenance)) {
		return dumpHeader{Snapshot: true}, nil
	}
	header := dumpHeader{
		Number:  tx.Settings().Number,
		Sync:    true,
		Chooser: tx.Settings().Chooser,
		Whole:   true,
	}
	for _, b := range tx.Buckets() {
		one := dumpBucket{Name: b.Name, Limits: nats.EncodeLimits(b.Limits), Next: max(next[b.Name], 1)}
		for one.Next < b.Next && entries.Len() < nats.MaxValue {
			list, more := tx.Scan(b, store.Range{
				From:       one.Next,
				Limit:      maxKeysPerPage,
				Values:     true,
				Tombstones: true,
				History:    true,
			})
			for _, e := range list {
				header.lastWrite = clustertime.Later(header.lastWrite, e.Time)
				if err := nats.Write(entries, e); err != nil {
					return header, err
				}
			}
			one.Entries, one.Next = one.Entries+len(list), more
			if more == 0 {
				one.Next = b.Next
			}
		}
		header.Whole = header.Whole && one.Next >= b.Next
		header.Buckets = append(header.Buckets, one)
	}
	return header, nil
}
