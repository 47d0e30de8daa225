package blob

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// SignOptions say what a signed URL allows. The zero value allows downloads for an hour.
type SignOptions struct {
	Method      string        // "GET" or "PUT"
	ExpiresIn   time.Duration // the lifetime, up to a week; it is rounded down to seconds
	MaxSize     int64         // the size limit of an upload, which PUT requires
	IfAbsent    bool          // an upload cannot replace an object
	ContentType string        // the type with which the object is stored or served
	Filename    string        // browsers save the download under this name
}

// SignedURL lets anyone transfer one object without running the function.
type SignedURL struct {
	URL     string
	Path    string // the URL without its origin, for the function's own pages
	Expires time.Time
}

// Sign returns a URL for an object, which need not exist. o may be nil.
func (s Store) Sign(ctx context.Context, key string, o *SignOptions) (SignedURL, error) {
	if o == nil {
		o = &SignOptions{}
	}
	query := url.Values{
		"sign":        {""},
		"key":         {key},
		"method":      {o.Method},
		"contentType": {o.ContentType},
		"filename":    {o.Filename},
		"ifAbsent":    {strconv.FormatBool(o.IfAbsent)},
	}
	if o.ExpiresIn != 0 {
		query.Set("expiresIn", strconv.FormatInt(int64(o.ExpiresIn/time.Second), 10))
	}
	if o.MaxSize != 0 {
		query.Set("maxSize", strconv.FormatInt(o.MaxSize, 10))
	}
	var signed struct {
		URL, Path string
		Expires   int64
	}
	if err := s.exchange(ctx, call{method: http.MethodPost, query: query}, &signed); err != nil {
		return SignedURL{}, err
	}
	return SignedURL{signed.URL, signed.Path, time.UnixMilli(signed.Expires)}, nil
}
