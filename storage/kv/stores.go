package kv

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

// Other packages serve SQL databases, blob stores and objects. They are listed and exported here, because that is the same for
// every kind of data on every copy.

// fullPercent is the share of its limit from which a store is reported. A large write fails well before the limit is reached.
const fullPercent = 90

// describe lists the contents of a copy with the role KeptPrimary. Until is set for those that are no longer declared.
func (s *Service) describe(function string, c *replica.Summary, settings store.Settings) (list []perigee.KeptStore) {
	key := group.KeyNamed(function)
	add := func(k perigee.KeptStore, removed time.Time) {
		k.Function, k.Cell = key.Function, key.Cell
		k.Node, k.Role, k.Number = s.cfg.Self.ID, KeptPrimary, settings.Number
		if k.Kind != "" {
			k.ID = k.Kind + ":" + k.Bucket
		}
		if !removed.IsZero() {
			k.Until = removed.Add(removedBucketRetention)
		}
		list = append(list, k)
	}

	for _, b := range c.Buckets {
		add(perigee.KeptStore{
			Bucket: b.Name,
			ID:     b.Label,
			Keys:   b.Keys,
			Bytes:  b.Bytes,
			Since:  b.Created,
			Limits: nats.EncodeLimits(b.Limits),
		}, b.Removed)
	}

	for _, d := range c.Databases {
		add(perigee.KeptStore{
			Kind:         perigee.KindSQL,
			Bucket:       d.Name,
			Bytes:        d.Size(),
			Since:        d.Created,
			Limits:       perigee.BucketLimits{Size: databaseLimit(d)},
			Bookmark:     pagedb.Bookmark{Number: settings.Number, Version: d.Version}.String(),
			HistoryBytes: d.HistoryBytes,
			HistorySince: d.OldestTime,
		}, d.Removed)
	}

	for _, b := range c.BlobStores {
		add(perigee.KeptStore{
			Kind:     perigee.KindBlob,
			Bucket:   b.Name,
			Keys:     int(b.Objects),
			Bytes:    b.Bytes,
			Since:    b.Created,
			Location: b.Location,
			Limits:   perigee.BucketLimits{Size: blobLimit(s.cfg.View(), function, b)},
		}, b.Removed)
	}

	for _, n := range c.Namespaces {
		add(perigee.KeptStore{
			Kind:         perigee.KindObjects,
			Bucket:       n.Name,
			Keys:         int(n.Objects),
			Bytes:        n.Bytes,
			Since:        n.Created,
			HistoryBytes: n.HistoryBytes,
			Bookmark:     pagedb.Bookmark{Number: settings.Number, Version: n.Changes}.String(),
		}, n.Removed)
	}
	return list
}

func (s *Service) describeTx(function string, tx *store.Tx) []perigee.KeptStore {
	return s.describe(function, &replica.Summary{
		Buckets:    tx.Buckets(),
		Databases:  tx.Databases(),
		BlobStores: tx.BlobStores(),
		Namespaces: tx.Namespaces(),
	}, tx.Settings())
}

func databaseLimit(d *store.Database) int64 { return cmp.Or(d.MaxSize, pagedb.DefaultMaxSize) }

// blobLimit returns 0 for a store that has no limit.
func blobLimit(v *perigee.View, function string, b *store.BlobStore) int64 {
	fn := v.Desired.Functions[function]
	if fn == nil || b.Location != "" {
		return 0
	}
	return blob.SizeLimit(manifest.ByStoredName(fn.Live.Manifest.Blobs)[b.Name])
}

// fullStores implements group.Kind.Full.
func fullStores(v *perigee.View, g *replica.Group, c *replica.Summary) (problems []string) {
	var m perigee.Manifest
	if fn := v.Desired.Functions[g.Name()]; fn != nil {
		m = fn.Live.Manifest
	}
	isFull := func(used, limit int64) bool { return limit > 0 && used >= limit/100*fullPercent }
	report := func(what, kind, name string, used, limit int64) {
		if isFull(used, limit) {
			problems = append(problems, fmt.Sprintf("%s %s of %s has used %d%% of its limit of %s, and refuses writes that exceed it: delete data, or raise size in [%s.%[2]s]",
				what, name, g.Name(), used*100/limit, perigee.Bytes(limit), kind))
		}
	}
	for _, b := range c.Buckets {
		if _, declared := manifest.FindStored(m.State, b.Name); declared {
			report("bucket", "state", manifest.DeclaredName(m.State, b.Name), b.Bytes, b.Limits.Size)
		}
	}
	for _, d := range c.Databases {
		if d.Removed.IsZero() && isFull(d.Size(), databaseLimit(d)) {
			report("database", perigee.KindSQL, manifest.DeclaredName(m.SQL, d.Name), d.Size()-freeBytes(g, d.Name), databaseLimit(d))
		}
	}
	for _, b := range c.BlobStores {
		if b.Removed.IsZero() {
			report("blob store", perigee.KindBlob, manifest.DeclaredName(m.Blobs, b.Name), b.Bytes+b.Pending, blobLimit(v, g.Name(), b))
		}
	}
	return problems
}

// freeBytes returns the size of a database's unused pages. SQLite reuses them, but does not shrink the file.
func freeBytes(g *replica.Group, name string) int64 {
	const freePagesOffset = 36 // in the file header
	header := make([]byte, store.PageSize)
	_ = g.View(func(tx *store.Tx) error { // the replica reports its own faults
		if d := tx.Database(name); d != nil {
			tx.ReadPage(d, 0, header)
		}
		return nil
	})
	return int64(binary.BigEndian.Uint32(header[freePagesOffset:])) * store.PageSize
}

// exportFrom writes the bucket, database, blob store or namespace with an ID, and reports whether the copy has it.
func exportFrom(clock *clustertime.Clock, c group.Copy, id string, w io.Writer) (found bool, err error) {
	kind, name, _ := strings.Cut(id, ":")
	err = c.View(func(tx *store.Tx) error {
		switch kind {
		case perigee.KindSQL:
			found = tx.Database(name) != nil
		case perigee.KindObjects:
			if n := tx.Namespace(name); n != nil {
				found = true
				return objectdb.WriteArchive(w, tx, n)
			}
		case perigee.KindBlob:
			if b := tx.BlobStore(name); b != nil {
				found = true
				return blob.WriteArchive(w, tx, b)
			}
		}
		for _, b := range tx.Buckets() {
			if b.Label == id {
				found = true
				return export(localKeyspace{tx: tx, bucket: b, clock: clock}, w, nil)
			}
		}
		return nil
	})
	if err == nil && found && strings.HasPrefix(id, perigee.KindSQL+":") {
		_, err = pagedb.OpenCopy(c, name, pagedb.Options{}).Export(context.Background(), w)
	}
	return found, err
}
