package s3api

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/storage/blob"
)

type upload struct {
	Bucket, Key string
	ID          string `xml:"UploadId"`
}

type part struct {
	PartNumber int
	ETag       string
	Size       int64
}

func (c *call) uploadID() string { return c.query.Get("uploadId") }

func (c *call) createUpload() (*http.Response, error) {
	id, err := c.store.CreateUpload(c.Context(), c.key, c.metadata())
	if err != nil {
		return nil, err
	}
	return c.respondXML("InitiateMultipartUploadResult", upload{c.bucket, c.key, id})
}

func (c *call) putPart() (*http.Response, error) {
	number, err := c.number("partNumber", 0)
	if err != nil {
		return nil, err
	}
	if c.Header[copySource] != nil {
		return c.copyPart(number)
	}
	body, err := newPayload(c.Request)
	if err != nil {
		return nil, err
	}
	stored, err := c.store.PutPart(c.Context(), c.key, c.uploadID(), number, body, body.size)
	if err != nil {
		return nil, err
	}
	return c.respondStored(stored.ETag, body)
}

func (c *call) copyPart(number int) (*http.Response, error) {
	header := c.Header.Get(copySource + "-Range")
	wanted := blob.ParseRange(header)
	if header != "" && (wanted == nil || wanted.Length == 0) {
		return nil, invalid("invalid range of the source: use bytes=FIRST-LAST")
	}
	source, data, err := c.openSource(wanted)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	size := source.Size
	if wanted != nil {
		size = wanted.Length
		if size > source.Size-wanted.Offset {
			return nil, invalid("the range ends after the source, which has %d bytes", source.Size)
		}
	}
	stored, err := c.store.PutPart(c.Context(), c.key, c.uploadID(), number, data, size)
	if err != nil {
		return nil, err
	}
	return c.respondXML("CopyPartResult", copyResult{quote(stored.ETag), formatTime(time.Now().UnixMilli())})
}

func (c *call) listParts() (*http.Response, error) {
	limit, errLimit := c.number("max-parts", maxKeys)
	after, errAfter := c.number("part-number-marker", 0)
	if err := cmp.Or(errLimit, errAfter); err != nil {
		return nil, err
	}
	parts, err := c.store.Parts(c.Context(), c.key, c.uploadID())
	if err != nil {
		return nil, err
	}
	parts = slices.DeleteFunc(parts, func(p blob.StoredPart) bool { return p.Number <= after })
	out := struct {
		upload
		PartNumberMarker, NextPartNumberMarker, MaxParts int
		IsTruncated                                      bool
		Part                                             []part
	}{
		upload:           upload{c.bucket, c.key, c.uploadID()},
		PartNumberMarker: after,
		MaxParts:         min(limit, maxKeys),
	}
	out.IsTruncated = len(parts) > out.MaxParts
	for _, p := range parts[:min(len(parts), out.MaxParts)] {
		out.Part, out.NextPartNumberMarker = append(out.Part, part{p.Number, quote(p.ETag), p.Size}), p.Number
	}
	return c.respondXML("ListPartsResult", out)
}

// listUploads lets a user free the space of interrupted uploads, whose IDs were lost with their client.
func (c *call) listUploads() (*http.Response, error) {
	limit, err := c.number("max-uploads", maxKeys)
	if err != nil {
		return nil, err
	}
	type listedUpload struct {
		Key, Initiated string
		ID             string `xml:"UploadId"`
	}
	out := struct {
		Bucket, Prefix string
		MaxUploads     int
		IsTruncated    bool
		NextKey        string `xml:"NextKeyMarker,omitempty"`
		NextID         string `xml:"NextUploadIdMarker,omitempty"`
		Upload         []listedUpload
	}{
		Bucket:     c.bucket,
		Prefix:     c.query.Get("prefix"),
		MaxUploads: min(cmp.Or(limit, maxKeys), maxKeys),
	}
	after := blob.Upload{Key: c.query.Get("key-marker"), ID: c.query.Get("upload-id-marker")}
	uploads, more, err := c.store.Uploads(c.Context(), out.Prefix, after, out.MaxUploads)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, notImplemented("listing the uploads in an S3 service: use the service's own endpoint")
	} else if err != nil {
		return nil, err
	}
	for _, u := range uploads {
		if strings.ContainsFunc(u.Key, isOutsideXML) {
			return nil, invalid("XML cannot carry the key %q: abort its upload %s, or list another prefix", u.Key, u.ID)
		}
		out.Upload = append(out.Upload, listedUpload{u.Key, formatTime(u.Changed), u.ID})
		out.NextKey, out.NextID = u.Key, u.ID
	}
	out.IsTruncated = more
	return c.respondXML("ListMultipartUploadsResult", out)
}

func (c *call) completeUpload() (*http.Response, error) {
	for name := range checksumAlgorithms {
		if c.Header.Get(name) != "" {
			return nil, notImplemented("a checksum of a whole multipart upload: send one with each part")
		}
	}
	var in struct{ Part []part }
	if err := c.readXML(&in); err != nil {
		return nil, err
	}
	if len(in.Part) == 0 {
		return nil, Errorf(http.StatusBadRequest, "MalformedXML", "name at least one part")
	}
	var parts []blob.Part
	for i, p := range in.Part {
		if i > 0 && p.PartNumber <= in.Part[i-1].PartNumber {
			return nil, Errorf(http.StatusBadRequest, "InvalidPartOrder", "list the parts in the order of their numbers")
		}
		parts = append(parts, blob.Part{Number: p.PartNumber, ETag: strings.Trim(p.ETag, `"`)})
	}
	o, err := c.store.CompleteUpload(c.Context(), c.key, c.uploadID(), parts)
	if errors.Is(err, blob.ErrNoSuchUpload) {
		o, err = c.completedEarlier(parts)
	}
	if err != nil {
		return nil, err
	}
	return c.respondXML("CompleteMultipartUploadResult", struct{ Location, Bucket, Key, ETag string }{c.URL.EscapedPath(), c.bucket, c.key, quote(o.ETag)})
}

// completedEarlier returns the object if this upload has already made it from the same parts. An SDK repeats a completion
// whose response was lost.
func (c *call) completedEarlier(parts []blob.Part) (*blob.Object, error) {
	o, err := c.store.Head(c.Context(), c.key)
	isOtherObject := err == nil && (o.Version != c.uploadID() || o.ETag != blob.MultipartETag(parts))
	if errors.Is(err, blob.ErrNotFound) || isOtherObject {
		return nil, blob.ErrNoSuchUpload
	}
	return o, err
}

func (c *call) abortUpload() (*http.Response, error) {
	// A store ignores an upload that has ended, as R2's binding does, but S3 reports it.
	if _, err := c.store.Parts(c.Context(), c.key, c.uploadID()); errors.Is(err, blob.ErrNoSuchUpload) {
		return nil, err
	}
	if err := c.store.AbortUpload(c.Context(), c.key, c.uploadID()); err != nil {
		return nil, err
	}
	return c.respond(http.StatusNoContent)
}
