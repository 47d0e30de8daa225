package kv

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// State that has more than buckets is dumped as a snapshot of its store, which is what a new replica receives. It is read
// in one transaction and has the rows of all tables, so a new kind of data needs no code here. Each part is
// backupfile.SnapshotPrefix and a piece of the snapshot, and a part without a piece is the last.

const snapshotPartBytes = 1 << 20

// errNeedsSnapshot means that a dump of the buckets would omit data.
var errNeedsSnapshot = errors.New("the state has SQL databases, blobs or objects")

// splitSnapshot passes a snapshot to part in pieces, and closes it.
func splitSnapshot(snapshot io.ReadCloser, part func([]byte) error) error {
	defer snapshot.Close()
	for {
		piece := bytes.NewBuffer(append(make([]byte, 0, len(backupfile.SnapshotPrefix)+snapshotPartBytes+bytes.MinRead), backupfile.SnapshotPrefix...))
		n, err := piece.ReadFrom(io.LimitReader(snapshot, snapshotPartBytes))
		if err != nil {
			return fmt.Errorf("read a snapshot: %w", err)
		}
		if err := part(piece.Bytes()); err != nil || n == 0 {
			return err
		}
	}
}

// openSnapshot streams a copy. Its read transaction ends when the stream is closed.
func openSnapshot(g group.Copy) io.ReadCloser {
	r, w := io.Pipe()
	go func() { w.CloseWithError(g.View(func(tx *store.Tx) error { return tx.WriteSnapshot(w) })) }()
	return r
}

// openCurrentSnapshot is openSnapshot on the primary.
func (s *Service) openCurrentSnapshot(ctx context.Context, function string) (io.ReadCloser, error) {
	g, err := s.currentReplica(ctx, function)
	if err != nil {
		return nil, err
	}
	return openSnapshot(g), nil
}

// currentReplica returns this node's replica of a group once it has all acknowledged writes.
func (s *Service) currentReplica(ctx context.Context, function string) (group.Copy, error) {
	if _, err := s.groups.AwaitStorage(ctx); err != nil {
		return nil, err
	}
	g := s.groups.CellReplica(s.cfg.View(), group.KeyNamed(function))
	if g == nil {
		return nil, group.Errorf(http.StatusMisdirectedRequest, "%s has no replica of the state of %s", s.cfg.Self.ID, function)
	}
	ctx, cancel := context.WithTimeout(ctx, dumpPartTimeout)
	defer cancel()
	if err := g.Barrier(ctx); err != nil {
		return nil, s.groups.StorageError(function, g, err)
	}
	return g, nil
}

func (s *Service) serveSnapshot(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, err := s.openCurrentSnapshot(r.Context(), r.PathValue("function"))
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: body}, nil
}

// dumpLoader fills a database that is not in service yet with the parts of a dump in either format.
type dumpLoader struct {
	db       *store.DB
	syncMode store.SyncMode // applies to each part of a bucket dump, and to the end of a snapshot

	snapshot *io.PipeWriter // set between the first and the last part of a snapshot
	loaded   chan error
}

func (l *dumpLoader) add(part []byte) error {
	piece, isSnapshot := bytes.CutPrefix(part, []byte(backupfile.SnapshotPrefix))
	if !isSnapshot {
		return loadDumpPart(l.db, part, l.syncMode)
	}
	if l.snapshot == nil {
		r, w := io.Pipe()
		l.snapshot, l.loaded = w, make(chan error, 1)
		go func() {
			err := l.db.ReadSnapshot(bufio.NewReaderSize(r, 64<<10))
			r.CloseWithError(err)
			l.loaded <- err
		}()
	}
	if len(piece) > 0 {
		_, err := l.snapshot.Write(piece)
		return err
	}
	if err := l.close(); err != nil {
		return err
	}
	return l.db.Update(l.syncMode, forkSnapshot)
}

// forkSnapshot lets a copy continue on its own. The original may have gone on, so its ETags and bookmarks must not be reused.
func forkSnapshot(tx *store.Tx) error {
	tx.Fork(0, time.Now())
	tx.DropSigningKeys()
	settings := tx.Settings()
	settings.Moved = store.Move{}
	tx.SetSettings(settings)
	return nil
}

// finish is close for a dump that should be complete.
func (l *dumpLoader) finish() error {
	if l.snapshot == nil {
		return nil
	}
	_ = l.close() // it can only say the same
	return errors.New("the last part of its snapshot is missing")
}

// close waits until the database is no longer in use. It returns an error if a snapshot is incomplete.
func (l *dumpLoader) close() error {
	if l.snapshot == nil {
		return nil
	}
	l.snapshot.Close()
	l.snapshot = nil
	return <-l.loaded
}
