package s3api

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/storage/blob"
)

// maxKeys limits a page of a listing, and a deletion.
const maxKeys = 1000

// listing is the result of both versions of ListObjects.
type listing struct {
	Name, Prefix                                         string
	MaxKeys                                              int
	IsTruncated                                          bool
	Marker                                               *string
	KeyCount                                             *int
	Delimiter, EncodingType, NextMarker                  string `xml:",omitempty"`
	StartAfter, ContinuationToken, NextContinuationToken string `xml:",omitempty"`
	Contents                                             []listedObject
	CommonPrefixes                                       []listedPrefix
}

type listedObject struct {
	Key, LastModified, ETag string
	Size                    int64
	StorageClass            string
}

type listedPrefix struct{ Prefix string }

func (c *call) number(parameter string, absent int) (int, error) {
	n, err := strconv.Atoi(cmp.Or(c.query.Get(parameter), strconv.Itoa(absent)))
	if err != nil || n < 0 {
		return 0, invalid("%s must be an integer, and at least 0", parameter)
	}
	return n, nil
}

func (c *call) listBuckets() (*http.Response, error) {
	limit, err := c.number("max-buckets", 0)
	if err != nil {
		return nil, err
	}
	type bucket struct{ Name, CreationDate string }
	var out struct {
		Buckets           []bucket `xml:"Buckets>Bucket"`
		ContinuationToken string   `xml:",omitempty"`
	}
	for _, name := range c.server.Buckets {
		switch {
		case !strings.HasPrefix(name, c.query.Get("prefix")) || name <= c.query.Get("continuation-token"):
		case limit > 0 && len(out.Buckets) == limit:
			out.ContinuationToken = out.Buckets[limit-1].Name
		default:
			out.Buckets = append(out.Buckets, bucket{name, formatTime(0)}) // clients need a date, but only the primary knows it
		}
	}
	return c.respondXML("ListAllMyBucketsResult", out)
}

// listObjects serves both versions of ListObjects. The parameter list-type selects version 2.
func (c *call) listObjects() (*http.Response, error) {
	q := c.query
	limit, err := c.number("max-keys", maxKeys)
	switch {
	case err != nil:
		return nil, err
	case q.Has("list-type") && q.Get("list-type") != "2":
		return nil, invalid("list-type must be 2")
	case q.Has("encoding-type") && q.Get("encoding-type") != "url":
		return nil, invalid("encoding-type must be url")
	}

	o := blob.ListOptions{
		Prefix:     q.Get("prefix"),
		Delimiter:  q.Get("delimiter"),
		StartAfter: cmp.Or(q.Get("start-after"), q.Get("marker")),
		Cursor:     q.Get("continuation-token"),
		Limit:      min(limit, maxKeys),
	}
	page, err := c.fillPage(o)
	if err != nil {
		return nil, err
	}

	return c.respondListing(o, page)
}

// respondListing answers ListObjects or ListObjectsV2 with a page.
func (c *call) respondListing(o blob.ListOptions, page *blob.Page) (*http.Response, error) {
	q := c.query
	var err error // set by encode
	encode := func(key string) string {
		if q.Has("encoding-type") {
			return strings.ReplaceAll(escape(key), "%2F", "/")
		}
		if strings.ContainsFunc(key, isOutsideXML) {
			err = invalid("XML cannot carry the key %.80q: list with encoding-type=url", key)
		}
		return key
	}

	out := listing{
		Name:         c.bucket,
		Prefix:       encode(o.Prefix),
		Delimiter:    encode(o.Delimiter),
		EncodingType: q.Get("encoding-type"),
		MaxKeys:      o.Limit,
		IsTruncated:  page.Cursor != "",
	}

	last := ""
	for _, object := range page.Objects {
		// "STANDARD" is the default storage class of S3.
		out.Contents = append(out.Contents, listedObject{encode(object.Key), formatTime(object.Uploaded), quote(object.ETag), object.Size, "STANDARD"})
		last = max(last, object.Key)
	}
	for _, prefix := range page.Prefixes {
		out.CommonPrefixes = append(out.CommonPrefixes, listedPrefix{encode(prefix)})
		last = max(last, prefix)
	}

	// Version 2 continues with a token, and version 1 after the last key or prefix.
	if q.Has("list-type") {
		out.KeyCount, out.StartAfter = new(len(page.Objects)+len(page.Prefixes)), encode(o.StartAfter)
		out.ContinuationToken, out.NextContinuationToken = o.Cursor, page.Cursor
	} else {
		out.Marker = new(encode(o.StartAfter))
		if out.IsTruncated {
			out.NextMarker = encode(last)
		}
	}

	if err != nil {
		return nil, err
	}
	return c.respondXML("ListBucketResult", out)
}

// fillPage returns a page that is short only at the end. A marker that is a common prefix stands for all keys below it.
func (c *call) fillPage(o blob.ListOptions) (*blob.Page, error) {
	all := &blob.Page{}
	for o.Limit > 0 {
		page, err := c.store.List(c.Context(), o)
		if err != nil {
			return nil, err
		}
		page.Prefixes = slices.DeleteFunc(page.Prefixes, func(prefix string) bool { return prefix == o.StartAfter })
		all.Objects, all.Prefixes, all.Cursor = append(all.Objects, page.Objects...), append(all.Prefixes, page.Prefixes...), page.Cursor
		o.Cursor, o.Limit = page.Cursor, o.Limit-len(page.Objects)-len(page.Prefixes)
		if page.Cursor == "" {
			break
		}
	}
	return all, nil
}

// escape percent-encodes all but the unreserved characters.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

func isOutsideXML(c rune) bool {
	if c < ' ' {
		return c != '\t' && c != '\n' && c != '\r'
	}
	return c == 0xfffe || c == 0xffff
}
