package blob

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
)

// Bucket gives direct access to the small, immutable objects below the prefix of an S3 service. It is safe for concurrent
// use. Keys that start with an underscore cannot collide with blob stores.
type Bucket struct {
	service       atomic.Pointer[s3Service] // replaced if the service names another signing region
	unconditional atomic.Bool
}

// BucketEntry is an object, or a common prefix that ends with a slash. A prefix has only a Name.
type BucketEntry struct {
	Name     string // the key without the listed directory
	Modified time.Time
	Size     int64
	ETag     string // in lower case, without quotes
	Archived bool   // its storage class needs a separate request, and hours, before a download
}

// ErrArchived means that an object exists, but that its storage class prevents a download.
var ErrArchived = errors.New("it is in an archive storage class")

// OpenBucket makes no request. The name appears in errors.
func OpenBucket(name string, c S3Config) (*Bucket, error) {
	s, b := newS3Service(name, c, nil), new(Bucket)
	if s.invalid != nil {
		return nil, fmt.Errorf("the S3 service %s is unusable: %w", name, s.invalid)
	}
	b.service.Store(s)
	return b, nil
}

// do is like s3Service.do. Without a configured signing region, it adopts the one that the service asks for.
func (b *Bucket) do(ctx context.Context, request func(*s3Service) error) error {
	return b.service.Load().do(ctx, func() error {
		s := b.service.Load()
		err := request(s)
		if e := minio.ToErrorResponse(err); e.Code == "AuthorizationHeaderMalformed" && e.Region != "" && s.cfg.SigningRegion == "" {
			c := s.cfg
			c.SigningRegion = e.Region
			if next := newS3Service(s.name, c, nil); next.invalid == nil {
				b.service.Store(next)
				return request(next)
			}
		}
		return err
	})
}

// Conditional reports whether Create refuses a key that exists. It is true until Check has found otherwise.
func (b *Bucket) Conditional() bool { return !b.unconditional.Load() }

// Create writes a new object. If the key exists, which an earlier attempt may have caused, it returns ErrPrecondition. A bucket
// that is not Conditional replaces the object instead.
func (b *Bucket) Create(ctx context.Context, key string, data []byte) error {
	return b.do(ctx, func(s *s3Service) error { return s.putSmall(ctx, key, data, b.Conditional()) })
}

// putSmall sends a checksum, which buckets with Object Lock require.
func (s *s3Service) putSmall(ctx context.Context, key string, data []byte, ifAbsent bool) error {
	o, sum := minio.PutObjectOptions{DisableContentSha256: true}, md5.Sum(data)
	if ifAbsent {
		o.SetMatchETagExcept("*")
	}
	_, err := s.client.PutObject(ctx, s.cfg.Bucket, s.cfg.Prefix+key, bytes.NewReader(data), int64(len(data)), base64.StdEncoding.EncodeToString(sum[:]), "", o)
	if minio.ToErrorResponse(err).Code == "ConditionalRequestConflict" { // the other write may still fail
		return fmt.Errorf("write %s: %v", key, err)
	}
	return err
}

// Get returns up to limit bytes from the start of an object, ErrNotFound or ErrArchived.
func (b *Bucket) Get(ctx context.Context, key string, limit int) ([]byte, error) {
	var data bytes.Buffer
	var archived bool
	err := b.do(ctx, func(s *s3Service) error {
		var o minio.GetObjectOptions
		if err := o.SetRange(0, int64(limit)-1); err != nil {
			return err
		}
		body, info, _, err := s.client.GetObject(ctx, s.cfg.Bucket, s.cfg.Prefix+key, o)
		archived = minio.ToErrorResponse(err).Code == "InvalidObjectState"
		if err != nil {
			return err
		}
		defer body.Close()
		data.Reset()
		data.Grow(int(min(info.Size, int64(limit))) + bytes.MinRead)
		_, err = data.ReadFrom(io.LimitReader(body, int64(limit)))
		return err
	})
	if archived {
		return nil, ErrArchived
	}
	if err == error(ErrRange) { // the object is empty
		return nil, nil
	}
	return data.Bytes(), err
}

// List returns the entries of a directory, which ends with a slash, in the order of their names. It starts after a name
// unless that is "", and returns all entries if limit is 0.
func (b *Bucket) List(ctx context.Context, dir, after string, limit int) ([]BucketEntry, error) {
	return b.list(ctx, dir, after, minio.ListObjectsOptions{MaxKeys: limit})
}

// Walk returns the objects of a directory and of all its subdirectories, in the order of their names.
func (b *Bucket) Walk(ctx context.Context, dir string) ([]BucketEntry, error) {
	return b.list(ctx, dir, "", minio.ListObjectsOptions{Recursive: true})
}

func (b *Bucket) list(ctx context.Context, dir, after string, o minio.ListObjectsOptions) (entries []BucketEntry, err error) {
	o.Prefix = b.service.Load().cfg.Prefix + dir
	if after != "" {
		o.StartAfter = o.Prefix + after
	}
	err = b.do(ctx, func(s *s3Service) error {
		entries = nil
		for object := range s.client.ListObjectsIter(ctx, s.cfg.Bucket, o) {
			if object.Err != nil {
				return object.Err
			}
			if name := strings.TrimPrefix(object.Key, o.Prefix); name != "" {
				entries = append(entries, BucketEntry{
					Name:     name,
					Modified: object.LastModified,
					Size:     object.Size,
					ETag:     strings.ToLower(strings.Trim(object.ETag, `"`)),
					Archived: object.StorageClass == "GLACIER" || object.StorageClass == "DEEP_ARCHIVE",
				})
			}
			if o.MaxKeys > 0 && len(entries) == o.MaxKeys {
				break
			}
		}
		return ctx.Err() // the iterator ends silently
	})
	slices.SortFunc(entries, func(a, b BucketEntry) int { return strings.Compare(a.Name, b.Name) })
	return entries, err
}

// Delete removes objects, which need not exist.
func (b *Bucket) Delete(ctx context.Context, keys ...string) error {
	var objects []minio.ObjectInfo
	for _, key := range keys {
		objects = append(objects, minio.ObjectInfo{Key: b.service.Load().cfg.Prefix + key})
	}
	return b.do(ctx, func(s *s3Service) error {
		results, err := s.client.RemoveObjectsWithIter(ctx, s.cfg.Bucket, slices.Values(objects), minio.RemoveObjectsOptions{})
		if err != nil {
			return err
		}
		for result := range results {
			if result.Err != nil && minio.ToErrorResponse(result.Err).Code != minio.NoSuchKey { // Garage reports absent keys
				return result.Err
			}
		}
		return ctx.Err()
	})
}
