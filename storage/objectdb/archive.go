package objectdb

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

// An archive is a tar file with the entry ID.sqlite for each object. Its name and its alarm are in PAX records.
const (
	archiveSuffix = ArchiveSuffix
	recordName    = "PERIGEE.name"  // escaped as in a query
	recordAlarm   = "PERIGEE.alarm" // in Unix milliseconds
)

// WriteArchive writes the objects that one cell owns in a namespace, from any copy. See MergeShares for all cells.
func WriteArchive(w io.Writer, tx *store.Tx, n *store.Namespace) error {
	out := tar.NewWriter(w)
	for d := range tx.Objects(n, nil) {
		if err := writeEntry(out, tx, d, map[string]string{}); err != nil {
			return err
		}
	}
	if err := tx.Err(); err != nil { // without the end of the archive
		return err
	}
	return out.Close()
}

// writeEntry adds an object to an archive, and its name and alarm to records.
func writeEntry(out *tar.Writer, tx *store.Tx, d *store.Database, records map[string]string) error {
	o, page := tx.ObjectDetails(d), make([]byte, pagedb.PageSize)
	if o.Name != "" {
		records[recordName] = url.QueryEscape(o.Name)
	}
	if o.Alarm.Time != 0 {
		records[recordAlarm] = strconv.FormatInt(o.Alarm.Time, 10)
	}
	err := out.WriteHeader(&tar.Header{
		Name:       formatID(o.ID) + archiveSuffix,
		Size:       d.Size(),
		Mode:       0o644,
		ModTime:    d.Modified,
		Format:     tar.FormatPAX,
		PAXRecords: records,
	})
	for number := uint32(0); number < d.Pages && err == nil; number++ {
		tx.ReadPage(d, number, page)
		if tx.Err() != nil {
			return tx.Err()
		}
		_, err = out.Write(page)
	}
	return err
}

// archived is the contents of an object.
type archived struct {
	name  string
	alarm int64
	size  int64
	pages io.Reader
}

func parseEntry(h *tar.Header, pages io.Reader) (a archived, err error) {
	a.size, a.pages = h.Size, pages
	a.name, err = url.QueryUnescape(h.PAXRecords[recordName])
	if text := h.PAXRecords[recordAlarm]; text != "" && err == nil {
		a.alarm, err = strconv.ParseInt(text, 10, 64)
	}
	if err != nil || a.alarm < 0 || a.size%pagedb.PageSize != 0 {
		return a, InvalidArchiveEntry(h)
	}
	return a, nil
}

// replace commits other contents for an object, and fails the Storage of its instance. It does not wait for the commit.
func (s *Service) replace(ctx context.Context, g *replica.Group, ref Ref, a archived) (pagedb.Pending, error) {
	t, err := s.termOf(g)
	if err != nil {
		return pagedb.Pending{}, err
	}
	const unlimited = store.MaxPages * pagedb.PageSize
	f, err := t.openFile(ref, pagedb.Options{
		MaxSize:     unlimited,
		MaxChange:   unlimited,
		IdleTimeout: -1,
		Timeout:     -1,
		Name:        a.name,
	})
	if err != nil {
		return pagedb.Pending{}, err
	}
	t.failOpen(ref, ErrDeleted) // its transaction may have the lock
	if err := f.Begin(ctx, true); err != nil {
		return pagedb.Pending{}, err
	}
	defer f.End()
	t.failOpen(ref, ErrDeleted) // a later instance waits for the lock, and then sees the new contents
	err = errors.Join(f.Truncate(0), f.SetAlarm(newAlarm(a.alarm)))
	page := make([]byte, pagedb.PageSize)
	for number := int64(0); number < a.size/pagedb.PageSize && err == nil; number++ {
		if _, err = io.ReadFull(a.pages, page); err == nil {
			err = f.WritePage(uint32(number), page)
		}
	}
	if err == nil {
		err = f.Commit()
	}
	return f.Pending(), err
}

// SeedGroup stores many small objects at once, for benchmarks. Their IDs are the SHA-256 hashes of the decimal numbers from
// 1, and each has the key "count". The group must be led by this node.
func SeedGroup(ctx context.Context, g *replica.Group, namespace string, count int) error {
	const perCommand = 1000
	database := func(number int) Ref { return Ref{g.Name(), namespace, sha256.Sum256([]byte(strconv.Itoa(number)))} }
	s := New(Config{Pages: pagedb.NewSet(pagedb.Config{})})
	defer s.Close()
	first, err := s.Open(g, database(1), Options{})
	if err != nil || count <= 0 {
		return err
	}
	defer first.Close()
	if err := first.Put(ctx, Pair{"count", "11"}); err != nil {
		return err
	}
	first.Commit()
	change := &store.PageChange{Reset: true, Base: uint64(time.Now().UnixMicro())}
	if err := first.WriteTicket().Wait(ctx); err != nil {
		return err
	}
	err = g.View(func(tx *store.Tx) error {
		var page, zero [pagedb.PageSize]byte
		d := tx.Database(database(1).database())
		for ; d != nil && change.Pages < d.Pages; change.Pages++ {
			tx.ReadPage(d, change.Pages, page[:])
			change.Diff = change.Diff.Append(change.Pages, zero[:], page[:])
		}
		return nil
	})
	for next := 2; next <= count && err == nil; {
		var ops []store.Op
		for ; next <= count && len(ops) < perCommand; next++ {
			ops = append(ops, store.Op{Kind: store.OpCommitPages, Bucket: database(next).database(), Pages: change})
		}
		err = first.term.propose(ctx, ops...)
	}
	return err
}
