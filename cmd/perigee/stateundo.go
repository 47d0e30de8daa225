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
	home, err := configHomeDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(home, "undo")
	return filepath.Join(dir, fmt.Sprintf("%s-%s-%s.jsonl", fn.Name, bucket, now.UTC().Format("20060102T150405.000"))), os.MkdirAll(dir, 0o700)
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
	record, err := u.read(key)
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.saved[key] {
		return nil
	}
	u.saved[key] = true
	return json.NewEncoder(u.file).Encode(record)
}

// read leaves out the modification time, because an import would skip an expired record and keep the wrong value.
func (u *undoFile) read(key string) (map[string]any, error) {
	resp, err := u.send(remote.KeyRequest(http.MethodGet, key, "", nil))
	if errors.Is(err, fs.ErrNotExist) {
		return map[string]any{"key": key, "deleted": true}, nil
	} else if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	value, err := io.ReadAll(resp.Body)
	record := map[string]any{"key": key, "type": resp.Header.Get("Content-Type")}
	if utf8.Valid(value) {
		record["value"] = string(value)
	} else {
		record["base64"] = value
	}
	return record, err
}

// close deletes the file if it is empty.
func (u *undoFile) close() error {
	if len(u.saved) == 0 {
		return errors.Join(u.file.Close(), os.Remove(u.file.Name()))
	}
	return errors.Join(u.file.Sync(), u.file.Close())
}
