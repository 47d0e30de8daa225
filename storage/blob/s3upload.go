package blob

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/group"
)

// S3 needs the length of a request in advance. A body of unknown length is therefore read in parts of s3PartBytes.
const (
	s3PartBytes     = minPartBytes + 1 // so that a part of exactly the minimum is seen to end
	s3BufferedBytes = 256 << 10        // a smaller body is kept in memory, and a larger one in a spool
	s3MaxPutBytes   = 5 << 30
)

var errLengthRequired = &Error{http.StatusLengthRequired, codeLengthRequired,
	"a store in S3 needs the Content-Length of a part or a conditional write above 5 MiB, and accepts 5 GiB at most"}

// s3Body is the body of one request.
type s3Body struct {
	data []byte // all of it, unless there is a stream
	size int64  // of the stream
	rest *spool // nil if data has everything

	release func()
}

// newBody decides how to send a body, which the caller must release. If whole is false, it has read only the first part of a body that needs several
// requests.
func (s s3Store) newBody(ctx context.Context, body io.Reader, size int64) (b *s3Body, whole bool, err error) {
	if size > s3BufferedBytes && size <= s3MaxPutBytes {
		file, release := s.spools.create(size)
		return &s3Body{size: size, rest: &spool{source: body, file: file}, release: release}, true, nil
	}
	b = &s3Body{release: func() {}}
	b.data, err = buffers.ReadAll(ctx, io.LimitReader(body, s3PartBytes), 2) // in pieces, and joined
	return b, len(b.data) < s3PartBytes, group.BufferError(err)
}

// send makes a request with the body, and repeats it after the errors that repeatable accepts.
func (s s3Store) send(ctx context.Context, b *s3Body, repeatable func(error) bool, request func(body io.Reader, size int64, md5 string) error) error {
	if b.rest == nil {
		sum := md5.Sum(b.data)
		return s.recordOutcome(ctx, repeat(ctx, repeatable, func() error {
			return request(bytes.NewReader(b.data), int64(len(b.data)), base64.StdEncoding.EncodeToString(sum[:]))
		}))
	}
	err := repeat(ctx, func(err error) bool { return repeatable(err) && b.rest.canRepeat() }, func() error {
		return request(&spoolReader{spool: b.rest}, b.size, "")
	})
	if cause := b.rest.err.Load(); err != nil && cause != nil {
		return *cause
	}
	return s.recordOutcome(ctx, err)
}

// Put implements Store. A body that needs several requests becomes a multipart upload, which cannot be conditional here.
func (s s3Store) Put(ctx context.Context, key string, body io.Reader, size int64, o PutOptions) (*Object, error) {
	name, err := s.nameOf(key)
	if err != nil {
		return nil, err
	}

	conditional := isConditional(o.OnlyIf)
	repeatable := isTransient
	if conditional { // a repetition would fail because of the first attempt
		repeatable = isThrottled // a throttled attempt has had no effect
	}

	// Some services ignore conditions, and would let every client win a race for a key.
	if conditional && !s.verified.Load() {
		if err := s.verifyCapabilities(ctx); err != nil {
			return nil, err
		}
	}

	b, whole, err := s.newBody(ctx, body, size)
	defer b.release()
	switch {
	case err != nil:
		return nil, err
	case !whole && conditional:
		return nil, errLengthRequired
	case !whole:
		return s.putInParts(ctx, key, b.data, body, o)
	}

	// If the conditions are not exact, a refusal only means that the object has changed since they were evaluated. They may
	// hold for the new object too.
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		options := putOptionsOf(o)
		exact, err := s.setConditions(ctx, key, o.OnlyIf, &options)
		if err != nil {
			return nil, err
		}

		var info minio.UploadInfo
		err = s.send(ctx, b, repeatable, func(body io.Reader, size int64, md5 string) (err error) {
			info, err = s.client.PutObject(ctx, s.cfg.Bucket, name, body, size, md5, "", options)
			return err
		})

		// S3 answers If-Match with "not found" if the object is missing, which is a failed condition too.
		switch refused := errors.Is(err, ErrPrecondition) || errors.Is(err, ErrNotFound); {
		case refused && exact:
			return nil, ErrPrecondition
		case refused && (!b.canRepeat() || attempt == maxAttempts):
			return nil, unavailable("nothing was written, because %.80q changed during the upload: upload it again", key)
		case refused:
			continue
		case err != nil:
			return nil, err
		}
		return uploadedObject(key, b, info, o), nil
	}
}

func (b *s3Body) canRepeat() bool { return b.rest == nil || b.rest.canRepeat() }

// uploadedObject describes the result of a Put without another request to the service.
func uploadedObject(key string, b *s3Body, info minio.UploadInfo, o PutOptions) *Object {
	object := &Object{
		Key:      key,
		Size:     b.size + int64(len(b.data)),
		ETag:     info.ETag,
		Version:  info.ETag,
		Uploaded: time.Now().Truncate(time.Second).UnixMilli(),
		Metadata: o.Metadata,
	}
	if md5ETag.MatchString(info.ETag) {
		object.Checksums = map[string]string{"md5": info.ETag}
		maps.Copy(object.Checksums, o.Checksums)
	}
	return object
}

// setConditions expresses conditions in the two forms that S3 has for writes. Unless they are exact, it evaluates them for
// the current object, and requires that this one is still current.
func (s s3Store) setConditions(ctx context.Context, key string, c Conditions, o *minio.PutObjectOptions) (exact bool, err error) {
	single := len(c.Match)+len(c.NotMatch) == 1 && c.Before == nil && c.After == nil
	singleMatch := single && len(c.Match) == 1
	switch {
	case !isConditional(c):
		return false, nil
	case single && slices.Contains(c.NotMatch, "*"):
		o.SetMatchETagExcept("*")
		return true, nil
	case singleMatch && md5ETag.MatchString(c.Match[0]) && !s.moved: // a moved object keeps a tag that the service does not know
		o.SetMatchETag(c.Match[0])
		return true, nil
	}

	current, err := headOrNil(ctx, s, key)
	switch {
	case err != nil:
		return false, err
	case !holds(c, current):
		return false, ErrPrecondition
	case current == nil:
		o.SetMatchETagExcept("*")
	default:
		o.SetMatchETag(current.Version)
	}
	return false, nil
}

func (s s3Store) putInParts(ctx context.Context, key string, data []byte, rest io.Reader, o PutOptions) (_ *Object, err error) {
	id, err := s.createUpload(ctx, key, o)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			defer cancel()
			_ = s.AbortUpload(ctx, key, id) // otherwise the service's lifecycle rules apply
		}
	}()
	var parts []Part
	for len(data) > 0 {
		if len(parts) == maxParts {
			return nil, &Error{http.StatusBadRequest, codeTooLarge, "the object is too large for one write to S3: use a multipart upload"}
		}
		part, err := s.sendPart(ctx, key, id, len(parts)+1, &s3Body{data: data})
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
		if data, _, err = readUpTo(rest, s3PartBytes, -1, data); err != nil {
			return nil, err
		}
	}
	return s.CompleteUpload(ctx, key, id, parts)
}

func (s s3Store) CreateUpload(ctx context.Context, key string, m Metadata) (string, error) {
	return s.createUpload(ctx, key, PutOptions{Metadata: m})
}

func (s s3Store) createUpload(ctx context.Context, key string, o PutOptions) (id string, err error) {
	name, err := s.nameOf(key)
	if err != nil {
		return "", err
	}
	err = s.do(ctx, func() (err error) {
		id, err = s.client.NewMultipartUpload(ctx, s.cfg.Bucket, name, putOptionsOf(o))
		return err
	})
	return id, err
}

func (s s3Store) PutPart(ctx context.Context, key, id string, number int, body io.Reader, size int64) (Part, error) {
	b, whole, err := s.newBody(ctx, body, size)
	defer b.release()
	if err != nil || !whole {
		return Part{}, cmp.Or[error](err, errLengthRequired)
	}
	return s.sendPart(ctx, key, id, number, b)
}

// uploadName also refuses an ID that a service could take for a path.
func (s s3Store) uploadName(key, id string) (string, error) {
	if (strings.ContainsAny(id, `/\`) && strings.Contains(id, "..")) || onlyDots(id) {
		return "", ErrNoSuchUpload
	}
	return s.nameOf(key)
}

func (s s3Store) sendPart(ctx context.Context, key, id string, number int, b *s3Body) (part Part, err error) {
	name, err := s.uploadName(key, id)
	if err != nil {
		return part, err
	}
	err = s.send(ctx, b, isTransient, func(body io.Reader, size int64, md5 string) error {
		stored, err := s.client.PutObjectPart(ctx, s.cfg.Bucket, name, id, number, body, size, minio.PutObjectPartOptions{Md5Base64: md5, DisableContentSha256: true})
		part = Part{number, stored.ETag}
		return err
	})
	return part, err
}

func (s s3Store) CompleteUpload(ctx context.Context, key, id string, parts []Part) (*Object, error) {
	name, err := s.uploadName(key, id)
	if err != nil {
		return nil, err
	}
	var list []minio.CompletePart
	for _, p := range parts {
		list = append(list, minio.CompletePart{PartNumber: p.Number, ETag: p.ETag})
	}
	var info minio.UploadInfo
	err = repeat(ctx, isThrottled, func() (err error) { // the upload no longer exists after an attempt that had its effect
		info, err = s.client.CompleteMultipartUpload(ctx, s.cfg.Bucket, name, id, list, minio.PutObjectOptions{})
		return err
	})
	if err := s.recordOutcome(ctx, err); err != nil {
		return nil, err
	}
	object, err := s.Head(ctx, key) // the response has neither the size nor the metadata
	if err != nil || object.Version != strings.Trim(info.ETag, `"`) {
		return nil, unavailable("the upload of %.80q is complete, but the object was replaced or could not be read back", key)
	}
	return object, nil
}

func (s s3Store) AbortUpload(ctx context.Context, key, id string) error {
	name, err := s.uploadName(key, id)
	if err == nil {
		err = s.do(ctx, func() error { return s.client.AbortMultipartUpload(ctx, s.cfg.Bucket, name, id) })
	}
	if errors.Is(err, ErrNoSuchUpload) {
		return nil
	}
	return err
}

// unfinishedUploads returns up to 1,000 multipart uploads.
func (s s3Store) unfinishedUploads(ctx context.Context) ([]minio.ObjectMultipartInfo, error) {
	var listed minio.ListMultipartUploadsResult
	err := s.do(ctx, func() (err error) {
		listed, err = s.client.ListMultipartUploads(ctx, s.cfg.Bucket, s.prefix, "", "", "", maxKeys)
		return err
	})
	return slices.DeleteFunc(listed.Uploads, func(u minio.ObjectMultipartInfo) bool { return !strings.HasPrefix(u.Key, s.prefix) }), err
}
