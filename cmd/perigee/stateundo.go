package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/remote"
	"github.com/perigee-edge/perigee/internal/cluster/backupscan"
)

// undoFile receives the records whose import undoes an import into a bucket. It is not buffered, so it also covers an
// import that is interrupted.
type undoFile struct {
	send func(*http.Request) (*http.Response, error) // to the bucket

	mu    sync.Mutex
	file  *os.File
	saved map[string]bool
}

// defaultUndoPath chooses a file beside the contexts, where no deploy or commit picks it up. It returns "" if the placement
// restricts where the function's data may be, because this machine could be anywhere.
func defaultUndoPath(fn *perigee.Function, bucket string, now time.Time) (string, error) {
	if p := fn.Policy(); len(p.Residency)+len(p.Pin)+len(p.Forbid)+len(p.Callers) > 0 {
		return "", nil
	}
	return newUndoPath(fn.Name, bucket, ".jsonl", now)
}

func newUndoPath(function, store, extension string, now time.Time) (string, error) {
	home, err := configHomeDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(home, "undo")
	return filepath.Join(dir, fmt.Sprintf("%s-%s-%s%s", function, store, now.UTC().Format("20060102T150405.000"), extension)), os.MkdirAll(dir, 0o700)
}

// createUndoFile refuses an existing file, which may have the only copy of the values from before an earlier attempt.
func createUndoFile(path string, send func(*http.Request) (*http.Response, error)) (*undoFile, error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, undoFileError(err)
	}
	return &undoFile{send: send, file: file, saved: map[string]bool{}}, nil
}

func undoFileError(err error) error {
	return fmt.Errorf("create the undo file: %w: choose another with --undo-file, or none with --undo-file=", err)
}

// save records the present value of a key, unless an earlier one is recorded. Calls for different keys may overlap.
func (u *undoFile) save(key string) error {
	present, err := readRecord(u.send, key)
	if err != nil {
		return err
	}
	u.mu.Lock()
	repeated := u.saved[key]
	u.saved[key] = true
	u.mu.Unlock()
	if repeated {
		return nil
	}
	return u.add(present)
}

// add leaves out the modification time, because an import would skip an expired record and keep the wrong value.
func (u *undoFile) add(e importRecord) error {
	record := struct {
		Tag     string  `json:"etag"` // must come first
		Key     string  `json:"key"`
		Type    string  `json:"type,omitempty"`
		Value   *string `json:"value,omitempty"`
		Base64  []byte  `json:"base64,omitempty"`
		Deleted bool    `json:"deleted,omitempty"`
	}{Tag: backupscan.UndoTag, Key: e.Key}
	switch value := e.Data(); {
	case e.Deleted:
		record.Deleted = true
	case utf8.Valid(value):
		record.Type, record.Value = e.Type, new(string(value))
	default:
		record.Type, record.Base64 = e.Type, value
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return json.NewEncoder(u.file).Encode(record)
}

// close deletes the file if it is empty.
func (u *undoFile) close() error {
	if info, err := u.file.Stat(); err == nil && info.Size() == 0 {
		return errors.Join(u.file.Close(), os.Remove(u.file.Name()))
	}
	return errors.Join(u.file.Sync(), u.file.Close())
}

// readRecord returns the present value of a key, or its absence.
func readRecord(send func(*http.Request) (*http.Response, error), key string) (e importRecord, err error) {
	resp, err := send(remote.KeyRequest(http.MethodGet, key, "", nil))
	e.Key, e.Deleted = key, errors.Is(err, fs.ErrNotExist)
	if e.Deleted {
		return e, nil
	} else if err != nil {
		return e, err
	}
	defer resp.Body.Close()
	e.Type = resp.Header.Get("Content-Type")
	e.Base64, err = io.ReadAll(resp.Body)
	return e, err
}
