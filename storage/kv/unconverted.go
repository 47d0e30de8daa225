package kv

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/legacy"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// This is the only file that uses package legacy. It presents the buckets of an earlier release like current ones until
// they are converted.

// unconvertedData is the data of an earlier release.
type unconvertedData interface {
	group.Legacy
	Buckets(function string) ([]*nats.Bucket, error)
	ReadableBuckets(function string) []*nats.Bucket
}

// newLegacyReader returns the group.Kind.Legacy of buckets.
func (s *Service) newLegacyReader() unconvertedData {
	return legacy.New(legacy.Config{
		Dir:       s.cfg.Dir,
		Self:      s.cfg.Self,
		View:      s.cfg.View,
		Control:   s.cfg.Control,
		Full:      s.cfg.Full,
		Logger:    s.log,
		Kind:      s.kind,
		Converted: s.databaseBucketIDs,
		Read: func(b *nats.Bucket, r *http.Request) (*http.Response, error) {
			return bucketReader{natsKeyspace{b, &s.listings, s.cfg.Clock}, &s.listings}.serve(r)
		},
	}, s.groups)
}

func (s *Service) databaseBucketIDs(st *group.Storage, function string) (ids []string, err error) {
	list, err := s.listDatabaseBuckets(st, function)
	for _, k := range list {
		ids = append(ids, k.ID)
	}
	return ids, err
}

// withUnconverted adds a function's old buckets to those that listCurrent returns. It lists the old ones first, so that
// a bucket that is converted meanwhile is not missed.
func (s *Service) withUnconverted(function string, listCurrent func() ([]perigee.KeptStore, error)) ([]perigee.KeptStore, error) {
	old, err := s.unconverted.Buckets(function)
	if err != nil {
		return nil, err
	}
	list, err := listCurrent()
	if err != nil {
		return nil, err
	}

	for _, b := range old {
		size, err := b.Size()
		if err != nil || slices.ContainsFunc(list, func(k perigee.KeptStore) bool { return k.ID == b.ID() }) {
			continue // the bucket has just been converted to the new format
		}

		info := b.Info()
		k := perigee.KeptStore{
			Function: info.Function,
			Bucket:   info.Name,
			Node:     s.cfg.Self.ID,
			ID:       b.ID(),
			Role:     KeptCopy,
			Keys:     size.Keys,
			Bytes:    size.Bytes,
			Since:    time.Unix(info.Since, 0).UTC(),
			Number:   info.Number,
			Limits:   info.Limits,
		}

		switch {
		case info.Role == legacy.RoleSetAside:
			k.Role = KeptAside
		case info.Role == legacy.RolePrimary:
			k.Role = KeptPrimary
		case info.Partial:
			k.Role = KeptPartial
		case info.Noted > 0:
			k.Whole = time.Unix(info.Noted, 0).UTC()
		}
		list = append(list, k)
	}
	return list, nil
}

// exportUnconverted exports the old bucket with an ID, if there is one.
func (s *Service) exportUnconverted(function, id string, w io.Writer) (found bool, err error) {
	old, err := s.unconverted.Buckets(function)
	i := slices.IndexFunc(old, func(b *nats.Bucket) bool { return b.ID() == id })
	if err != nil || i < 0 {
		return false, err
	}
	return true, export(natsKeyspace{stream: old[i], clock: s.cfg.Clock}, w, nil)
}

// dumpUnconverted reads a part from the old buckets, so that a slow or failing conversion does not prevent backups. The
// conversion keeps the positions, so the dump can continue from the converted state.
func (s *Service) dumpUnconverted(function string, next map[string]uint64) ([]byte, error) {
	s.unconverted.Convert(function)
	notYet := group.RetryLater("%s has no current copy of the state of %s yet", s.cfg.Self.ID, function)
	h, buckets := group.LatestPrimary(s.cfg.View(), function), s.unconverted.ReadableBuckets(function)
	if h == nil || h.Node != s.cfg.Self.ID || len(buckets) == 0 {
		return nil, notYet
	}
	header := dumpHeader{Number: group.NextGeneration(h), Whole: true, Sync: true}
	var entries bytes.Buffer
	var err error
	for _, b := range buckets {
		header.Number = max(header.Number, b.Info().Number+1)
		one, more := dumpBucket{Name: b.Info().Name, Limits: b.Info().Limits, Next: max(next[b.Info().Name], 1)}, true
		for more && err == nil && entries.Len() < nats.MaxValue {
			var list []*store.Entry
			var rest uint64
			list, rest, err = b.Log("", one.Next, maxKeysPerPage)
			for _, e := range list {
				err, one.Next = errors.Join(err, nats.Write(&entries, e)), e.Position+1
			}
			one.Entries, more = one.Entries+len(list), rest > 0
		}
		header.Whole = header.Whole && !more
		header.Buckets = append(header.Buckets, one)
	}
	if s.groups.ReplicaOf(s.cfg.View(), function) != nil { // the old buckets may have been deleted meanwhile
		return nil, notYet
	} else if err != nil {
		return nil, err
	}
	return encodeDumpPart(header, &entries)
}
