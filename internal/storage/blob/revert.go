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
	"maps"
	"net/http"
	"net/url"
	"os"

	"github.com/perigee-edge/perigee/internal/storage/store"
)

// Reverter returns the objects of a running store to those of an earlier copy, one at a time.
type Reverter struct {
	// Send makes a request to the running store. It returns an unsuccessful status as an error, and 404 as fs.ErrNotExist.
	Send func(*http.Request) (*http.Response, error)
	// Undo, unless it is nil, receives an archive that undoes the changes. Each entry is on disk before its change is made.
	Undo *os.File

	Written, Deleted int
	saved            map[string]bool
}

// Revert reverts the object with a key, or the whole store if key is "". It leaves equal objects alone.
func (r *Reverter) Revert(tx *store.Tx, s *store.BlobStore, key string) error {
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
	for b := range allBlobs(tx, s) {
		if reverted[b.Key] {
			continue
		}
		if err := r.put(tx, b); err != nil {
			return fmt.Errorf("restore %.80q: %w", b.Key, err)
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
					return fmt.Errorf("restore %.80q: %w", b.Key, err)
				}
			}
			if b != nil || tx.Err() != nil {
				continue
			}
			if err := r.Change(o.Key, objectRequest(http.MethodDelete, o.Key)); err != nil {
				return fmt.Errorf("delete %.80q: %w", o.Key, err)
			}
			r.Deleted++
		}
		if page.Cursor == "" {
			return tx.Err()
		}
		query.Set("cursor", page.Cursor)
	}
}

func (r *Reverter) put(tx *store.Tx, b *store.Blob) error {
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
	if present != nil && present.ETag == b.ETag && present.HTTP == saved.HTTP && maps.Equal(present.Custom, saved.Custom) {
		return nil
	}
	content, w := io.Pipe() // a transport may still read after it has returned, when the transaction is in other use
	done := make(chan error, 1)
	go func() {
		defer content.Close()
		done <- r.Change(b.Key, uploadRequest(b.Key, metadata, b.Size, content))
	}()
	w.CloseWithError(writeContent(w, tx, b))
	if err := <-done; err != nil {
		return err
	}
	r.Written++
	return nil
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

// Change sends a request that replaces or deletes an object. Only the first change of each key is saved.
func (r *Reverter) Change(key string, request *http.Request) error {
	if r.Undo != nil && !r.saved[key] {
		end, err := r.Undo.Seek(0, io.SeekCurrent)
		if err != nil {
			return err
		}
		if err := r.save(key, end); err != nil {
			return errors.Join(fmt.Errorf("save the present object: %w", err), r.Undo.Truncate(end))
		}
		if r.saved == nil {
			r.saved = map[string]bool{}
		}
		r.saved[key] = true
	}
	resp, err := r.Send(request)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// save appends an entry to Undo. The archive gets no end marker, so it is complete after each entry.
func (r *Reverter) save(key string, end int64) error {
	o, body, err := r.get(http.MethodGet, key)
	if err != nil {
		return err
	}
	defer body.Close()
	h := entryHeader(&store.Blob{Key: key})
	h.PAXRecords[recordDeleted] = "1"
	if o != nil {
		metadata, _ := json.Marshal(o.Metadata) // only strings and numbers
		h = entryHeader(&store.Blob{Key: key, Size: o.Size, Uploaded: o.Uploaded, Metadata: metadata})
	}
	return appendEntry(r.Undo, end, h, body)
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
