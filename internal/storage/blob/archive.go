package blob

import (
	"archive/tar"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/store"
)

// An archive is a tar file with one entry per object. A key need not be a safe file name, so the exact key and the metadata
// are in PAX records. Any other tar file can be read too.
const (
	recordKey      = "PERIGEE.key"
	recordMetadata = "PERIGEE.metadata"
)

// WriteArchive writes the objects of an embedded store, from any copy.
func WriteArchive(w io.Writer, tx *store.Tx, s *store.BlobStore) error {
	const afterAllKeys = "\xff" // keys are UTF-8
	if s.Location != "" {
		return fmt.Errorf("the objects of blob store %s are in %s", s.Name, s.Location)
	}
	out := tar.NewWriter(w)
	for page := tx.Blobs(s, "", afterAllKeys, maxKeys); len(page) > 0; page = tx.Blobs(s, page[len(page)-1].Key+"\x00", afterAllKeys, maxKeys) {
		for _, b := range page {
			if err := writeEntry(out, tx, b); err != nil {
				return fmt.Errorf("export %.80q: %w", b.Key, cmp.Or(tx.Err(), err))
			}
		}
	}
	if err := tx.Err(); err != nil { // without the end of the archive
		return err
	}
	return out.Close()
}

func writeEntry(out *tar.Writer, tx *store.Tx, b *store.Blob) error {
	h := &tar.Header{
		Name: cmp.Or(path.Clean("/" + strings.ReplaceAll(b.Key, "\x00", "_"))[1:], "_"), Size: b.Size, Mode: 0o644, ModTime: time.UnixMilli(b.Uploaded),
		Format: tar.FormatPAX, PAXRecords: map[string]string{recordKey: b.Key, recordMetadata: cmp.Or(string(b.Metadata), "{}")},
	}
	if err := out.WriteHeader(h); err != nil {
		return err
	}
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
		request := &http.Request{
			Method: http.MethodPut, URL: &url.URL{Path: "/", RawQuery: url.Values{"key": {key}}.Encode()}, Header: http.Header{}, Body: http.NoBody, ContentLength: h.Size,
		}
		if h.Size > 0 {
			request.Body = io.NopCloser(io.LimitReader(in, h.Size)) // a transport may read once more after it has returned
		}
		if metadata := h.PAXRecords[recordMetadata]; metadata != "" {
			request.Header.Set(Header, url.PathEscape(metadata))
		}
		if err := put(request); err != nil {
			return objects, fmt.Errorf("upload %.80q: %w", key, err)
		}
		objects++
	}
}
