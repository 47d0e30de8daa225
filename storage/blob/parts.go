package blob

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/minio/minio-go/v7"
)

// StoredPart is a part that an unfinished multipart upload has received.
type StoredPart struct {
	Part
	Size int64
}

func (l *located) Parts(ctx context.Context, key, id string) (parts []StoredPart, err error) {
	if err = checkUpload(key, id); err == nil {
		err = l.run(ctx, nil, func(s Store) (err error) { parts, err = s.Parts(ctx, key, id); return err })
	}
	return parts, err
}

func (e embedded) Parts(ctx context.Context, key, id string) (parts []StoredPart, _ error) {
	out, err := e.look(ctx, &request{Read: readParts, Key: key, Token: id})
	if err != nil || len(out.Blobs) == 0 {
		return nil, cmp.Or[error](err, ErrNoSuchUpload)
	}
	for _, b := range out.Blobs[1:] {
		parts = append(parts, StoredPart{Part{b.Part, b.ETag}, b.Size})
	}
	return parts, nil
}

func (s s3Store) Parts(ctx context.Context, key, id string) (parts []StoredPart, _ error) {
	name, err := s.uploadName(key, id)
	for after := 0; err == nil; {
		var page minio.ListObjectPartsResult
		err = s.do(ctx, func() (err error) {
			page, err = s.client.ListObjectParts(ctx, s.cfg.Bucket, name, id, after, maxKeys)
			return err
		})
		for _, p := range page.ObjectParts {
			if p.PartNumber > after { // SeaweedFS repeats the part at the marker
				parts = append(parts, StoredPart{Part{p.PartNumber, strings.Trim(p.ETag, `"`)}, p.Size})
			}
		}
		if !page.IsTruncated || page.NextPartNumberMarker <= after {
			break
		}
		after = page.NextPartNumberMarker
	}
	return parts, err
}

// Upload is an unfinished multipart upload.
type Upload struct {
	Key, ID string
	Changed int64 // the time of its latest part, in Unix milliseconds
}

func (l *located) Uploads(ctx context.Context, prefix string, after Upload, limit int) (uploads []Upload, more bool, err error) {
	err = l.run(ctx, nil, func(s Store) (err error) { uploads, more, err = s.Uploads(ctx, prefix, after, limit); return err })
	return uploads, more, err
}

func (e embedded) Uploads(ctx context.Context, prefix string, after Upload, limit int) (uploads []Upload, more bool, _ error) {
	out, err := e.look(ctx, &request{Read: readUploads, Key: prefix, First: after.Key, Token: after.ID, Limit: limit + 1})
	if err != nil {
		return nil, false, err
	}
	for _, b := range out.Blobs[:min(limit, len(out.Blobs))] {
		uploads = append(uploads, Upload{b.Key, b.Token, b.Uploaded})
	}
	return uploads, len(out.Blobs) > limit, nil
}

// Uploads is left to the service's own tools, because uploads there count against no limit of the store.
func (s3Store) Uploads(context.Context, string, Upload, int) ([]Upload, bool, error) {
	return nil, false, errors.ErrUnsupported
}
