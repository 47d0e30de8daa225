package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
)

// s3Store is a Store in a service. Its arguments are valid for the embedded store.
type s3Store struct {
	*s3Service
	prefix string
	moved  bool // some objects may have come from another location, with their times and entity tags
}

// maxS3NameBytes is S3's limit on the name of an object.
const maxS3NameBytes = 1024

func (s s3Store) nameOf(key string) (string, error) {
	name := s.prefix + escapeKey(key)
	if len(name) > maxS3NameBytes {
		return "", &Error{http.StatusBadRequest, codeInvalidKey, fmt.Sprintf(
			"invalid key %.80q: its name in S3 would have %d bytes with the prefix %s, but the limit is %d", key, len(name), s.prefix, maxS3NameBytes)}
	}
	return name, cmp.Or(s.invalid, checkS3Text(key))
}

func (s s3Store) Head(ctx context.Context, key string) (*Object, error) {
	name, err := s.nameOf(key)
	if err != nil {
		return nil, err
	}
	var info minio.ObjectInfo
	err = s.do(ctx, func() (err error) {
		info, err = s.client.StatObject(ctx, s.cfg.Bucket, name, minio.StatObjectOptions{})
		return err
	})
	if err != nil || isFolder(info) {
		return nil, cmp.Or[error](err, ErrNotFound)
	}
	return describe(key, info), nil
}

// Get implements Store. With ErrPrecondition and ErrRange, it still describes the object.
func (s s3Store) Get(ctx context.Context, key string, o GetOptions) (_ *Object, _ io.ReadCloser, err error) {
	name, err := s.nameOf(key)
	if err != nil {
		return nil, nil, err
	}

	// After a success, the download owns the context.
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			cancel()
		}
	}()

	if isConditional(o.OnlyIf) { // S3's own conditions have other rules, and their failures do not describe the object
		if object, err := s.Head(ctx, key); err != nil || !holds(o.OnlyIf, object) {
			return object, nil, cmp.Or[error](err, ErrPrecondition)
		}
	}

	var options minio.GetObjectOptions
	if o.Range != nil {
		options.Set("Range", o.Range.header())
	}
	body, info, h, err := s.getObject(ctx, name, options)
	if errors.Is(err, ErrRange) {
		object, err := s.Head(ctx, key)
		return object, nil, cmp.Or[error](err, ErrRange)
	} else if err != nil {
		return nil, nil, err
	}
	if isFolder(info) {
		body.Close()
		return nil, nil, ErrNotFound
	}

	// info.Size is the length of this response. For a range, the size of the object is in Content-Range.
	object := describe(key, info)
	if _, total, ok := strings.Cut(h.Get("Content-Range"), "/"); ok {
		object.Size, _ = strconv.ParseInt(total, 10, 64) // checked below
	}

	// The conditions are checked again, because the object may have been replaced since Head.
	wanted, ok := rangeOrAll(o.Range).within(object.Size)
	switch {
	case !holds(o.OnlyIf, object):
		err = ErrPrecondition
	case o.Range != nil && !ok:
		err = ErrRange
	case wanted.Length != info.Size || info.Size < 0:
		err = s.recordOutcome(ctx, fmt.Errorf("its response has %d bytes instead of %d", info.Size, wanted.Length))
	case o.Range != nil:
		object.Range = &wanted
	}
	if err != nil {
		body.Close()
		return object, nil, err
	}

	// If the transfer is cut, the download requests the rest of the same version. It needs the service's own entity tag for
	// that, which is Version: a moved object keeps its original ETag.
	return object, &s3Download{
		store:  s,
		ctx:    ctx,
		cancel: cancel,
		name:   name,
		etag:   object.Version,
		left:   wanted,
		body:   body,
	}, nil
}

func (s s3Store) getObject(ctx context.Context, name string, o minio.GetObjectOptions) (body io.ReadCloser, info minio.ObjectInfo, h http.Header, err error) {
	err = s.do(ctx, func() (err error) {
		body, info, h, err = s.client.GetObject(ctx, s.cfg.Bucket, name, o)
		return err
	})
	return body, info, h, err
}

// isFolder recognizes the response of a service that is built on a file system to the name of a directory.
func isFolder(info minio.ObjectInfo) bool {
	return info.Size <= 0 && (info.ETag == "" || info.ContentType == "httpd/unix-directory")
}

func (r Range) header() string {
	switch {
	case r.Offset < 0:
		return fmt.Sprintf("bytes=%d", r.Offset)
	case r.Length == 0:
		return fmt.Sprintf("bytes=%d-", r.Offset)
	}
	return fmt.Sprintf("bytes=%d-%d", r.Offset, r.Offset+r.Length-1)
}

func (s s3Store) Delete(ctx context.Context, keys ...string) error {
	var objects []minio.ObjectInfo
	for _, key := range keys {
		name, err := s.nameOf(key)
		if err != nil {
			return err
		}
		objects = append(objects, minio.ObjectInfo{Key: name})
	}
	if len(objects) != 1 {
		return s.do(ctx, func() error { return s.removeObjects(ctx, objects) })
	}
	err := s.do(ctx, func() error {
		return s.client.RemoveObject(ctx, s.cfg.Bucket, objects[0].Key, minio.RemoveObjectOptions{})
	})
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

func (s s3Store) removeObjects(ctx context.Context, objects []minio.ObjectInfo) error {
	results, err := s.client.RemoveObjectsWithIter(ctx, s.cfg.Bucket, slices.Values(objects), minio.RemoveObjectsOptions{})
	if err != nil {
		return err
	}
	for r := range results {
		if minio.ToErrorResponse(r.Err).Code != minio.NoSuchKey {
			err = cmp.Or(err, r.Err)
		}
	}
	return cmp.Or(err, ctx.Err())
}

const s3Cursor = "s"

// List implements Store. Its cursors wrap the continuation tokens of S3.
func (s s3Store) List(ctx context.Context, o ListOptions) (*Page, error) {
	token, ours := strings.CutPrefix(o.Cursor, s3Cursor)
	switch err := cmp.Or(s.invalid, checkS3Text(o.Prefix), checkS3Text(o.StartAfter)); {
	case err != nil:
		return nil, err
	case o.Cursor != "" && !ours:
		return nil, errCursor
	case o.Delimiter != "" && o.Delimiter != "/":
		return nil, invalid("a store in S3 supports only the delimiter /")
	}

	prefix, after := s.prefix+escapePrefix(o.Prefix), ""
	if len(prefix) > maxS3NameBytes { // no name is that long
		return &Page{}, nil
	}
	if o.StartAfter != "" && token == "" {
		after = s.prefix + escapePrefix(o.StartAfter)

		// The cut may split a character. A shorter name only starts the listing earlier, and pageOf drops the extra keys.
		after = strings.ToValidUTF8(after[:min(len(after), maxS3NameBytes)], "")
	}

	var listed minio.ListBucketV2Result
	done := make(chan error, 1)
	go func() { // this method of the library takes no context
		done <- repeat(ctx, isTransient, func() (err error) {
			listed, err = s.client.ListObjectsV2(s.cfg.Bucket, prefix, after, token, o.Delimiter, cmp.Or(o.Limit, maxKeys))
			return err
		})
	}()
	select {
	case err := <-done:
		if err := s.recordOutcome(ctx, err); err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, s.recordOutcome(ctx, ctx.Err())
	}

	page := s.pageOf(&listed, o)

	switch {
	case o.HTTP || o.Custom: // a listing in S3 has no metadata
		return page, completePage(ctx, page, func(ctx context.Context, o *Object) (*Object, error) { return headOrNil(ctx, s, o.Key) })
	case s.moved: // the listing lacks the original times and entity tags of moved objects
		return page, completePage(ctx, page, s.withOriginal)
	}
	return page, nil
}

// pageOf converts a listing. It filters the keys again, because an escaped prefix or a shortened StartAfter can match others.
func (s s3Store) pageOf(listed *minio.ListBucketV2Result, o ListOptions) *Page {
	page := &Page{}
	if listed.IsTruncated {
		page.Cursor = s3Cursor + listed.NextContinuationToken
	}

	for _, info := range listed.Contents {
		if key, ok := s.keyOf(info.Key); ok && strings.HasPrefix(key, o.Prefix) && key > o.StartAfter {
			page.Objects = append(page.Objects, describe(key, info))
		}
	}
	for _, p := range listed.CommonPrefixes {
		if folder, ok := s.keyOf(strings.TrimSuffix(p.Prefix, "/")); ok && strings.HasPrefix(folder+"/", o.Prefix) {
			page.Prefixes = append(page.Prefixes, folder+"/")
		}
	}
	return page
}

func (s s3Store) keyOf(name string) (string, bool) {
	escaped, ours := strings.CutPrefix(name, s.prefix)
	key, ok := unescapeKey(escaped)
	return key, ours && ok
}

// completePage adds what a listing in S3 lacks. complete returns nil for an object that is gone.
func completePage(ctx context.Context, page *Page, complete func(context.Context, *Object) (*Object, error)) error {
	heads, ctx := errgroup.WithContext(ctx)
	heads.SetLimit(16)
	for i, o := range page.Objects {
		heads.Go(func() (err error) { page.Objects[i], err = complete(ctx, o); return err })
	}
	err := heads.Wait()
	page.Objects = slices.DeleteFunc(page.Objects, func(o *Object) bool { return o == nil })
	return err
}
