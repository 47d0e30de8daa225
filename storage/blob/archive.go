package blob

import (
	"archive/tar"
	"cmp"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// An archive is a tar file with one entry per object. A key need not be a safe file name, so the exact key and the metadata
// are in PAX records. Any other tar file can be read too.
const (
	recordKey      = "PERIGEE.key"
	recordMetadata = "PERIGEE.metadata"
	recordDeleted  = "PERIGEE.deleted" // the entry stands for the absence of its key
)

// WriteArchive writes the objects of an embedded store, from any copy.
func WriteArchive(w io.Writer, tx *store.Tx, s *store.BlobStore) error {
	if s.Location != "" {
		return fmt.Errorf("the objects of blob store %s are in %s", s.Name, s.Location)
	}
	out := tar.NewWriter(w)
	for b := range allBlobs(tx, s) {
		err := out.WriteHeader(entryHeader(b))
		if err == nil {
			err = writeContent(out, tx, b)
		}
		if err != nil {
			return fmt.Errorf("export %.80q: %w", b.Key, cmp.Or(tx.Err(), err))
		}
	}
	if err := tx.Err(); err != nil { // without the end of the archive
		return err
	}
	return out.Close()
}

func allBlobs(tx *store.Tx, s *store.BlobStore) iter.Seq[*store.Blob] {
	const afterAllKeys = "\xff" // keys are UTF-8
	return func(yield func(*store.Blob) bool) {
		for page := tx.Blobs(s, "", afterAllKeys, maxKeys); len(page) > 0; page = tx.Blobs(s, page[len(page)-1].Key+"\x00", afterAllKeys, maxKeys) {
			for _, b := range page {
				if !yield(b) {
					return
				}
			}
		}
	}
}

func entryHeader(b *store.Blob) *tar.Header {
	return &tar.Header{
		Name:       cmp.Or(path.Clean("/" + strings.ReplaceAll(b.Key, "\x00", "_"))[1:], "_"),
		Size:       b.Size,
		Mode:       0o644,
		ModTime:    time.UnixMilli(b.Uploaded),
		Format:     tar.FormatPAX,
		PAXRecords: map[string]string{recordKey: b.Key, recordMetadata: cmp.Or(string(b.Metadata), "{}")},
	}
}

func writeContent(out io.Writer, tx *store.Tx, b *store.Blob) error {
	for offset := int64(0); offset < b.Size; {
		data := tx.ReadBlob(b.Token, offset, min(store.BlobChunkBytes, b.Size-offset))
		if len(data) == 0 {
			return io.ErrUnexpectedEOF
		}
		if _, err := out.Write(data); err != nil {
			return err
		}
		offset += int64(len(data))
	}
	return nil
}

// ReadArchive calls put with a request that uploads each file of an archive, and returns how many it has accepted.
func ReadArchive(r io.Reader, put func(*http.Request) error) (objects int, err error) {
	for in := tar.NewReader(r); ; {
		h, err := in.Next()
		switch {
		case err == io.EOF:
			return objects, nil
		case err != nil:
			return objects, fmt.Errorf("read the archive: %w", err)
		case h.Typeflag == tar.TypeDir || h.Typeflag == tar.TypeXGlobalHeader:
			continue
		case h.Typeflag != tar.TypeReg:
			return objects, fmt.Errorf("%.80q is not a regular file: create the archive with tar's --dereference and --hard-dereference", h.Name)
		}
		key := cmp.Or(h.PAXRecords[recordKey], strings.TrimPrefix(h.Name, "./"))
		request := uploadRequest(key, h.PAXRecords[recordMetadata], h.Size, in)
		if h.PAXRecords[recordDeleted] != "" {
			request = objectRequest(http.MethodDelete, key)
		}
		if err := put(request); err != nil {
			return objects, fmt.Errorf("upload %.80q: %w", key, err)
		}
		objects++
	}
}

// CheckWrite returns the key of a request from ReadArchive, and an error if the key or the metadata exceeds a limit.
func CheckWrite(r *http.Request) (key string, err error) {
	in, err := parseRequest(r)
	if err != nil {
		return "", err
	}
	return in.key, cmp.Or(checkKeys(in.key), in.options.Metadata.check())
}

func storeRequest(method string, query url.Values) *http.Request {
	return &http.Request{
		Method: method,
		URL:    &url.URL{Path: "/", RawQuery: query.Encode()},
		Header: http.Header{},
		Body:   http.NoBody,
	}
}

func objectRequest(method, key string) *http.Request {
	return storeRequest(method, url.Values{"key": {key}})
}

func uploadRequest(key, metadata string, size int64, content io.Reader) *http.Request {
	r := objectRequest(http.MethodPut, key)
	if size > 0 {
		r.ContentLength, r.Body = size, io.NopCloser(io.LimitReader(content, size)) // a transport may read once more after it has returned
	}
	if metadata != "" {
		r.Header.Set(Header, url.PathEscape(metadata))
	}
	return r
}
