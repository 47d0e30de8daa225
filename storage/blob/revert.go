package blob

import (
	"archive/tar"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"sync"

	"github.com/perigee-edge/perigee/internal/sys/keyedbatch"
	"github.com/perigee-edge/perigee/storage/store"
)

// maxSmallBytes is the size up to which the time to copy an object is mostly that of its quorum rounds. Such objects are
// copied many at a time, so that they share those rounds.
const maxSmallBytes = maxWholeBytes

// Reverter returns the objects of a running store to those of an earlier copy or of an archive.
type Reverter struct {
	// Send makes a request to the running store. It returns an unsuccessful status as an error, and 404 as fs.ErrNotExist.
	// It is called concurrently.
	Send func(*http.Request) (*http.Response, error)
	// Undo, unless it is nil, receives an archive that undoes the changes. Each entry is on disk before its change is made.
	Undo *os.File

	changes keyedbatch.Batch

	mu               sync.Mutex // guards Undo and the fields below while changes are running
	Written, Deleted int
	saved            map[string]bool
}

// Revert reverts the object with a key, or the whole store if key is "". It leaves equal objects alone.
func (r *Reverter) Revert(tx *store.Tx, s *store.BlobStore, key string) (err error) {
	defer func() { err = cmp.Or(err, r.changes.Wait()) }()

	if key != "" {
		b := tx.Blob(s, key)
		if b == nil {
			return fmt.Errorf("the backup has no object %.80q: choose another time", key)
		}
		return r.put(tx, b)
	}
	reverted := map[string]bool{}
	if err := r.makeRoom(tx, s, reverted); err != nil {
		return err
	}
	if err := r.changes.Wait(); err != nil {
		return err
	}

	for b := range allBlobs(tx, s) {
		if reverted[b.Key] {
			continue
		}
		if err := r.put(tx, b); err != nil {
			return err
		}
	}
	return tx.Err()
}

// makeRoom deletes the objects that were added, and reverts those that have grown.
func (r *Reverter) makeRoom(tx *store.Tx, s *store.BlobStore, reverted map[string]bool) error {
	for query := (url.Values{}); ; {
		resp, err := r.Send(storeRequest(http.MethodGet, query))
		if err != nil {
			return err
		}
		var page Page
		if err := errors.Join(json.NewDecoder(resp.Body).Decode(&page), resp.Body.Close()); err != nil {
			return err
		}
		for _, o := range page.Objects {
			b := tx.Blob(s, o.Key)
			if b != nil && b.Size < o.Size {
				reverted[b.Key] = true
				if err := r.put(tx, b); err != nil {
					return err
				}
			}
			if b != nil || tx.Err() != nil {
				continue
			}
			remove := func() error { return r.change(o.Key, objectRequest(http.MethodDelete, o.Key)) }
			if err := r.start("delete", o.Key, remove); err != nil {
				return err
			}
		}
		if page.Cursor == "" {
			return tx.Err()
		}
		query.Set("cursor", page.Cursor)
	}
}

// start runs a change in the background. The error is that of an earlier one.
func (r *Reverter) start(verb, key string, change func() error) error {
	return r.changes.Start(key, func() error {
		if err := change(); err != nil {
			return fmt.Errorf("%s %.80q: %w", verb, key, err)
		}
		return nil
	})
}

// put starts to restore an object. Only the calling goroutine reads the transaction.
func (r *Reverter) put(tx *store.Tx, b *store.Blob) error {
	if b.Size <= maxSmallBytes {
		var content bytes.Buffer
		if err := writeContent(&content, tx, b); err != nil {
			return fmt.Errorf("restore %.80q: %w", b.Key, cmp.Or(tx.Err(), err))
		}
		return r.start("restore", b.Key, func() error { return r.putUnlessEqual(b, &content) })
	}

	content, w := io.Pipe()
	err := r.start("restore", b.Key, func() error {
		defer content.Close()
		return r.putUnlessEqual(b, content)
	})
	if err == nil {
		w.CloseWithError(writeContent(w, tx, b))
	}
	return cmp.Or(err, r.changes.Wait())
}

func (r *Reverter) putUnlessEqual(b *store.Blob, content io.Reader) error {
	var saved Metadata
	metadata := cmp.Or(string(b.Metadata), "{}")
	if err := json.Unmarshal([]byte(metadata), &saved); err != nil {
		return err
	}

	present, body, err := r.get(http.MethodHead, b.Key)
	if err != nil {
		return err
	}
	body.Close()

	if present.equals(b.ETag, saved) {
		return nil
	}
	return r.change(b.Key, uploadRequest(b.Key, metadata, b.Size, content))
}

// Import writes the entries of an archive whose indexes are selected. If a key is repeated, the later entry wins.
func (r *Reverter) Import(archive io.Reader, selects func(index int) bool) error {
	var failed error // it may concern an earlier entry than the one that ReadArchive would name
	index := -1
	_, err := ReadArchive(archive, func(request *http.Request) error {
		index++
		if selects(index) {
			failed = r.importEntry(request)
		}
		return failed
	})
	return cmp.Or(failed, err, r.changes.Wait())
}

// importEntry returns once the archive may advance to its next entry.
func (r *Reverter) importEntry(request *http.Request) error {
	key := request.URL.Query().Get("key")
	upload := func() error { return r.change(key, request) }
	if request.ContentLength > maxSmallBytes {
		return cmp.Or(r.start("upload", key, upload), r.changes.Wait())
	}

	if request.ContentLength > 0 {
		content, err := io.ReadAll(request.Body)
		if err != nil {
			return fmt.Errorf("read %.80q from the archive: %w", key, err)
		}
		request.Body = io.NopCloser(bytes.NewReader(content))
	}
	return r.start("upload", key, upload)
}

// get returns a nil Object and an empty body for a key without an object.
func (r *Reverter) get(method, key string) (*Object, io.ReadCloser, error) {
	resp, err := r.Send(objectRequest(method, key))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, http.NoBody, nil
	} else if err != nil {
		return nil, nil, err
	}
	o := new(Object)
	text, err := url.PathUnescape(resp.Header.Get(Header))
	if err := errors.Join(err, json.Unmarshal([]byte(text), o)); err != nil {
		return nil, nil, errors.Join(err, resp.Body.Close())
	}
	return o, resp.Body, nil
}

// Size returns the size of an object in the running store, or 0. It is safe for concurrent use.
func (r *Reverter) Size(key string) (int64, error) {
	o, body, err := r.get(http.MethodHead, key)
	if o == nil {
		return 0, err
	}
	return o.Size, body.Close()
}

// change sends a request that replaces or deletes an object, and counts it.
func (r *Reverter) change(key string, request *http.Request) error {
	if err := r.save(key); err != nil {
		return fmt.Errorf("save the present object: %w", err)
	}
	resp, err := r.Send(request)
	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if request.Method == http.MethodDelete {
		r.Deleted++
	} else {
		r.Written++
	}
	return resp.Body.Close()
}

// save records an object in Undo before its first change.
func (r *Reverter) save(key string) error {
	if r.Undo == nil {
		return nil
	}

	// An open download could time out while it waits for its turn at the file. So a small object is read beforehand, and a
	// large one is requested again.
	o, body, err := r.get(http.MethodGet, key)
	if err != nil {
		return err
	}
	var content bytes.Buffer
	isSmall := o == nil || o.Size <= maxSmallBytes
	if isSmall {
		_, err = content.ReadFrom(body)
	}
	body.Close()
	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.saved[key] {
		return nil
	}
	if isSmall {
		return r.appendUndo(key, o, &content)
	}

	o, body, err = r.get(http.MethodGet, key)
	if err != nil {
		return err
	}
	defer body.Close()
	return r.appendUndo(key, o, body)
}

// appendUndo records an object, or its absence if o is nil. It requires mu. The archive gets no end marker, so it is complete
// after each entry.
func (r *Reverter) appendUndo(key string, o *Object, content io.Reader) error {
	h := entryHeader(&store.Blob{Key: key})
	h.PAXRecords[recordDeleted] = "1"
	if o != nil {
		metadata, _ := json.Marshal(o.Metadata) // only strings and numbers
		h = entryHeader(&store.Blob{Key: key, Size: o.Size, Uploaded: o.Uploaded, Metadata: metadata})
	}

	end, err := r.Undo.Seek(0, io.SeekEnd) // a failed entry may have left the offset beyond the end
	if err != nil {
		return err
	}
	if err := appendEntry(r.Undo, end, h, content); err != nil {
		return errors.Join(err, r.Undo.Truncate(end))
	}

	if r.saved == nil {
		r.saved = map[string]bool{}
	}
	r.saved[key] = true
	return nil
}

// appendEntry writes the header last. If the process is killed before that, the zeros in its place end the archive, whereas an
// import would refuse all of an archive that ends within an entry.
func appendEntry(f *os.File, end int64, h *tar.Header, content io.Reader) error {
	var header bytes.Buffer
	to := &struct{ io.Writer }{&header}
	out := tar.NewWriter(to)
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	if _, err := f.Seek(end+int64(header.Len()), io.SeekStart); err != nil {
		return err
	}
	to.Writer = f
	_, err := io.Copy(out, content)
	if err := cmp.Or(err, out.Flush(), f.Sync()); err != nil {
		return err
	}
	_, err = f.WriteAt(header.Bytes(), end)
	return cmp.Or(err, f.Sync())
}
