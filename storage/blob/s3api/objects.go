package s3api

import (
	"cmp"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/perigee-edge/perigee/storage/blob"
)

const (
	metadataPrefix = "x-amz-meta-"
	copySource     = "X-Amz-Copy-Source"
)

func (c *call) getObject() (*http.Response, error) {
	for name := range c.query {
		if strings.ContainsFunc(c.query.Get(name), unicode.IsControl) {
			return nil, invalid("%s has a control character", name)
		}
	}
	resp, o, err := blob.ServeDownload(c.Request, c.store, c.key)
	if err != nil {
		return nil, err
	}
	for name := range c.query {
		resp.Header.Set(strings.TrimPrefix(name, "response-"), c.query.Get(name))
	}
	missing := 0
	for name, value := range o.Custom {
		if strings.ContainsFunc(name, func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune(`"(),/:;<=>?@[\]{}`, c) }) {
			missing++
			resp.Header.Set("X-Amz-Missing-Meta", strconv.Itoa(missing))
			continue
		}
		resp.Header.Set(metadataPrefix+name, mime.BEncoding.Encode("UTF-8", value))
	}
	return resp, nil
}

// LowerMetadataNames prepares the headers of a response for HTTP/1. Clients such as boto3 pass the names on as they are
// spelled, and programs expect the lower case of S3.
func LowerMetadataNames(h http.Header) {
	for name, values := range h {
		if strings.HasPrefix(name, "X-Amz-Meta-") {
			delete(h, name)
			h[strings.ToLower(name)] = values
		}
	}
}

// getTags exists because tools ask for the tags of an object that they copy.
func (c *call) getTags() (*http.Response, error) {
	if _, err := c.store.Head(c.Context(), c.key); err != nil {
		return nil, err
	}
	return c.respondXML("Tagging", struct{ TagSet string }{})
}

func (c *call) metadata() blob.Metadata {
	m := blob.Metadata{HTTP: blob.HTTPMetadataOf(c.Header), Custom: map[string]string{}}
	codings := strings.Split(strings.Join(c.Header.Values("Content-Encoding"), ","), ",")
	codings = slices.DeleteFunc(codings, func(name string) bool { return strings.EqualFold(strings.TrimSpace(name), "aws-chunked") })
	m.HTTP.ContentEncoding = strings.TrimSpace(strings.Join(codings, ","))
	if expires, err := http.ParseTime(c.Header.Get("Expires")); err == nil {
		m.HTTP.CacheExpiry = expires.UnixMilli()
	}
	for header, values := range c.Header {
		if name, ok := strings.CutPrefix(strings.ToLower(header), metadataPrefix); ok {
			value := strings.Join(values, ",")
			decoded, _ := new(mime.WordDecoder).DecodeHeader(value) // text in an unknown character set stays encoded
			m.Custom[name] = cmp.Or(decoded, value)
		}
	}
	return m
}

func (c *call) putObject() (*http.Response, error) {
	options := blob.PutOptions{Metadata: c.metadata(), OnlyIf: blob.ConditionsOf(c.Header)}
	if c.Header[copySource] != nil {
		return c.copyObject(options)
	}
	body, err := newPayload(c.Request)
	if err != nil {
		return nil, err
	}
	o, err := c.store.Put(c.Context(), c.key, body, body.size, options)
	if err != nil {
		return nil, err
	}
	return c.respondStored(o.ETag, body)
}

func (c *call) respondStored(etag string, body *payload) (*http.Response, error) {
	resp, err := c.respond(http.StatusOK)
	resp.Header.Set("Etag", quote(etag))
	body.reportChecksums(resp.Header)
	return resp, err
}

type copyResult struct{ ETag, LastModified string }

func (c *call) copyObject(options blob.PutOptions) (*http.Response, error) {
	directive := strings.ToUpper(cmp.Or(c.Header.Get("X-Amz-Metadata-Directive"), "COPY"))
	if directive != "COPY" && directive != "REPLACE" {
		return nil, invalid("invalid metadata directive %.20q: use COPY or REPLACE", directive)
	}
	source, data, err := c.openSource(nil)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	if directive == "COPY" {
		// A rename is a copy and a deletion, so a rename to the same name relies on this refusal.
		if bucket, key, _ := c.sourceName(); bucket == c.bucket && key == c.key {
			return nil, Errorf(http.StatusBadRequest, "InvalidRequest", "cannot copy an object onto itself without changing its metadata: choose another key, or use the metadata directive REPLACE")
		}
		options.Metadata = source.Metadata
	}
	o, err := c.store.Put(c.Context(), c.key, data, source.Size, options)
	if err != nil {
		return nil, err
	}
	return c.respondXML("CopyObjectResult", copyResult{quote(o.ETag), formatTime(o.Uploaded)})
}

// sourceName returns the object that a copy reads.
func (c *call) sourceName() (bucket, key string, err error) {
	escaped, version, _ := strings.Cut(c.Header.Get(copySource), "?versionId=")
	path, err := url.PathUnescape(escaped)
	bucket, key = Target(&url.URL{Path: path})
	switch {
	case err != nil || key == "":
		return "", "", invalid("invalid source of a copy: use BUCKET/KEY, percent-encoded")
	case version != "" && version != "null":
		return "", "", notImplemented("versions")
	}
	return bucket, key, nil
}

// openSource reads the source of a copy.
func (c *call) openSource(part *blob.Range) (*blob.Object, io.ReadCloser, error) {
	bucket, key, err := c.sourceName()
	if err != nil {
		return nil, nil, err
	}
	store, err := c.server.open(bucket)
	if err != nil {
		return nil, nil, err
	}
	conditions := http.Header{}
	for name, values := range c.Header {
		if condition, ok := strings.CutPrefix(name, copySource+"-"); ok {
			conditions[condition] = values
		}
	}
	o, data, err := store.Get(c.Context(), key, blob.GetOptions{Range: part, OnlyIf: blob.ConditionsOf(conditions)})
	return o, sourceData{data}, err
}

// sourceData reports a failed read as one that the client may repeat, and not as a fault of its request.
type sourceData struct{ io.ReadCloser }

func (s sourceData) Read(p []byte) (int, error) {
	n, err := s.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = Errorf(http.StatusServiceUnavailable, "ServiceUnavailable", "read the source of the copy: %v", err)
	}
	return n, err
}

func (c *call) deleteObject() (*http.Response, error) {
	if err := c.store.Delete(c.Context(), c.key); err != nil {
		return nil, err
	}
	return c.respond(http.StatusNoContent)
}

func (c *call) deleteObjects() (*http.Response, error) {
	var in struct {
		Quiet  bool
		Object []struct {
			Key, ETag, Size, LastModifiedTime string
			Version                           string `xml:"VersionId"`
		}
	}
	if err := c.readXML(&in); err != nil {
		return nil, err
	}
	if len(in.Object) == 0 || len(in.Object) > maxKeys {
		return nil, Errorf(http.StatusBadRequest, "MalformedXML", "name 1 to %d objects", maxKeys)
	}
	type deleted struct{ Key string }
	var out struct{ Deleted []deleted }
	var keys []string
	for _, o := range in.Object {
		if o.ETag+o.Size+o.LastModifiedTime != "" || (o.Version != "" && o.Version != "null") {
			return nil, notImplemented("versions or conditions in a deletion")
		}
		keys = append(keys, o.Key)
		if !in.Quiet {
			out.Deleted = append(out.Deleted, deleted{o.Key})
		}
	}
	if err := c.store.Delete(c.Context(), keys...); err != nil {
		return nil, err
	}
	return c.respondXML("DeleteResult", out)
}
