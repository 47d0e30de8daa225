package blob

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Bucket gives direct access to the small, immutable objects below the prefix of an S3 service. It is safe for concurrent
// use. Keys that start with an underscore cannot collide with blob stores.
type Bucket struct{ s *s3Service }

// BucketEntry is an object, or a common prefix that ends with a slash.
type BucketEntry struct {
	Name     string    // the key without the listed directory
	Modified time.Time // zero for a prefix
}

// OpenBucket makes no request. The name appears in errors.
func OpenBucket(name string, c S3Config) (*Bucket, error) {
	s := newS3Service(name, c, nil)
	if s.invalid != nil {
		return nil, fmt.Errorf("the S3 service %s is unusable: %w", name, s.invalid)
	}
	return &Bucket{s}, nil
}

// Check returns an error unless the service accepts writes and deletions, and honours the condition of Create.
func (b *Bucket) Check(ctx context.Context) error { return b.s.check(ctx) }

// Create writes a new object. It returns ErrPrecondition if the key exists, which an earlier attempt may have caused.
func (b *Bucket) Create(ctx context.Context, key string, data []byte) error {
	s, sum := b.s, md5.Sum(data)
	return s.do(ctx, func() error {
		o := minio.PutObjectOptions{DisableContentSha256: true}
		o.SetMatchETagExcept("*")
		_, err := s.client.PutObject(ctx, s.cfg.Bucket, s.cfg.Prefix+key, bytes.NewReader(data), int64(len(data)), base64.StdEncoding.EncodeToString(sum[:]), "", o)
		if minio.ToErrorResponse(err).Code == "ConditionalRequestConflict" { // the other write may still fail
			return fmt.Errorf("write %s: %v", key, err)
		}
		return err
	})
}

// Get returns up to limit bytes from the start of an object, or ErrNotFound.
func (b *Bucket) Get(ctx context.Context, key string, limit int) ([]byte, error) {
	s := b.s
	var data bytes.Buffer
	err := s.do(ctx, func() error {
		var o minio.GetObjectOptions
		if err := o.SetRange(0, int64(limit)-1); err != nil {
			return err
		}
		body, info, _, err := s.client.GetObject(ctx, s.cfg.Bucket, s.cfg.Prefix+key, o)
		if err != nil {
			return err
		}
		defer body.Close()
		data.Reset()
		data.Grow(int(min(info.Size, int64(limit))) + bytes.MinRead)
		_, err = data.ReadFrom(io.LimitReader(body, int64(limit)))
		return err
	})
	if err == error(ErrRange) { // the object is empty
		return nil, nil
	}
	return data.Bytes(), err
}

// List returns the entries of a directory, which ends with a slash, in the order of their names. It starts after a name
// unless that is "", and returns all entries if limit is 0.
func (b *Bucket) List(ctx context.Context, dir, after string, limit int) (entries []BucketEntry, err error) {
	s := b.s
	o := minio.ListObjectsOptions{Prefix: s.cfg.Prefix + dir, MaxKeys: limit}
	if after != "" {
		o.StartAfter = o.Prefix + after
	}
	err = s.do(ctx, func() error {
		entries = nil
		for object := range s.client.ListObjectsIter(ctx, s.cfg.Bucket, o) {
			if object.Err != nil {
				return object.Err
			}
			if name := strings.TrimPrefix(object.Key, o.Prefix); name != "" {
				entries = append(entries, BucketEntry{name, object.LastModified})
			}
			if limit > 0 && len(entries) == limit {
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
	s := b.s
	var objects []minio.ObjectInfo
	for _, key := range keys {
		objects = append(objects, minio.ObjectInfo{Key: s.cfg.Prefix + key})
	}
	return s.do(ctx, func() error {
		results, err := s.client.RemoveObjectsWithIter(ctx, s.cfg.Bucket, slices.Values(objects), minio.RemoveObjectsOptions{})
		if err != nil {
			return err
		}
		for result := range results {
			if result.Err != nil {
				return result.Err
			}
		}
		return ctx.Err()
	})
}
