package store

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// SQLite reuses its write-ahead log only at a moment when no reader needs it. Overlapping queries leave no such moment, so
// the log would grow with every write. The DB then makes a gap: Begin waits until the open transactions have ended and the
// log has been emptied. Update and View never wait for readers in this way, because the Raft group depends on them.

const (
	// walStepBytes is the growth of the log after which another gap is attempted.
	walStepBytes = 32 << 20
	// shortReader is the age of the oldest transaction for which a gap waits, and so the longest delay of Begin.
	shortReader = 2 * time.Second

	// From largeWALBytes on, the disk matters more than the delay. longReader is the time limit of a guest's transaction, so
	// only the work of an operator or of the node, such as an export, can keep a larger log.
	largeWALBytes = 512 << 20
	longReader    = 30 * time.Second

	gapPollInterval = 2 * time.Millisecond
)

// walLimiter is the state of the attempts to empty the log.
type walLimiter struct {
	attemptedAt int64 // the length of the log at the last attempt; only the writer uses it
	running     atomic.Bool
	gapEnded    atomic.Pointer[chan struct{}] // nil unless Begin must wait
	gapTime     atomic.Int64                  // see GapTime
}

func (l *walLimiter) awaitGap() {
	if ended := l.gapEnded.Load(); ended != nil {
		<-*ended
	}
}

// InGap reports whether Begin would wait for the log to be emptied.
func (db *DB) InGap() bool { return db.wal.gapEnded.Load() != nil }

// GapTime returns how long all gaps so far have waited for readers, including the current one.
func (db *DB) GapTime() time.Duration { return time.Duration(db.wal.gapTime.Load()) }

// limitWAL is called by the writer with the used length of the log. It does not block.
func (db *DB) limitWAL(length int64) {
	l := &db.wal
	l.attemptedAt = min(l.attemptedAt, length)
	if length < l.attemptedAt+walStepBytes || l.running.Load() {
		return
	}

	patience := shortReader
	if length >= largeWALBytes {
		patience = longReader
	}

	// Without readers, SQLite reuses the log by itself. Beside a backup, a gap would delay queries in vain.
	began, hasReaders := db.oldestReader()
	if !hasReaders || time.Since(began) > patience {
		return
	}

	l.attemptedAt = length
	l.running.Store(true)
	go func() {
		defer l.running.Store(false)
		db.emptyWAL(patience)
	}()
}

// emptyWAL ignores errors, because the next transaction meets and reports them.
func (db *DB) emptyWAL(patience time.Duration) {
	// A checkpoint itself outwaits quick queries, without holding any back.
	if done, err := db.checkpoint(false); done || err != nil {
		return
	}

	ended := make(chan struct{})
	db.wal.gapEnded.Store(&ended)
	defer close(ended)
	defer db.wal.gapEnded.Store(nil)

	earlierGaps := db.GapTime()
	for gapBegan := time.Now(); !db.isClosed(); time.Sleep(gapPollInterval) {
		db.wal.gapTime.Store(int64(earlierGaps + time.Since(gapBegan)))

		began, hasReaders := db.oldestReader()
		if !hasReaders || began.After(gapBegan) {
			_, _ = db.checkpoint(false)
			return
		}
		if time.Since(began) > patience {
			return
		}
	}
}

// HasLongReader reports whether a transaction, such as that of a backup, keeps the file from shrinking.
func (db *DB) HasLongReader() bool {
	began, hasReaders := db.oldestReader()
	return hasReaders && time.Since(began) > shortReader
}

// oldestReader returns when the oldest open read transaction began.
func (db *DB) oldestReader() (oldest time.Time, ok bool) {
	db.mu.Lock()
	defer db.mu.Unlock()

	for _, began := range db.reading {
		if !ok || began.Before(oldest) {
			oldest, ok = began, true
		}
	}
	return oldest, ok
}

// WALBytes returns the size of the write-ahead log's file, or 0 if there is none. It opens no connection.
func (db *DB) WALBytes() int64 {
	info, err := os.Stat(filepath.Join(db.dir, fileName+"-wal"))
	if err != nil {
		return 0
	}
	return info.Size()
}
