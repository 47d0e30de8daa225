package storeproxy

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/storage/blob/s3api"
)

// S3 serves a function's blob stores to the clients that sign with a secret key.
type S3 struct {
	Link   *Link
	Store  string // the only store to offer; "" = all
	Secret string
}

// ServeHTTP implements http.Handler.
func (s *S3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r = r.Clone(r.Context())
	discardBody := s3api.ShareBody(r)
	resp, err := s.forward(w, r)
	if err != nil {
		discardBody()
		resp = s3api.ErrorResponse(r, err)
	}
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	s3api.LowerMetadataNames(w.Header())
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, resp.Body); err != nil { // the client must not mistake a part for the whole
		panic(http.ErrAbortHandler)
	}
}

func (s *S3) forward(w http.ResponseWriter, r *http.Request) (*http.Response, error) {
	if err := s3api.CheckSignature(r, s.Secret, time.Now()); err != nil {
		return nil, err
	}
	client, err := s.Link.Client(r.Context())
	if err != nil {
		return nil, unavailable(err)
	}
	// For an empty body, net/http would send none. botocore then takes this response's status for that of the next one.
	if r.Header.Get("Expect") != "" {
		w.WriteHeader(http.StatusContinue)
	}
	prepareForNode(r)
	resp, err := client.S3(r.Context(), s.Link.Function, s.Store, r)
	if err != nil || resp.StatusCode == http.StatusForbidden {
		s.Link.suspect()
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return nil, s3api.Errorf(http.StatusForbidden, "AccessDenied", "%v", err)
	case err != nil:
		return nil, unavailable(err)
	}
	return resp, nil
}

// prepareForNode converts a request to the path style, and removes what was meant for the proxy.
func prepareForNode(r *http.Request) {
	// With the endpoint localhost, SDKs put the bucket into the host. The start of the key would then pass for the bucket.
	host, _, _ := strings.Cut(strings.ToLower(r.Host), ":")
	if bucket, ok := strings.CutSuffix(host, ".localhost"); ok {
		r.URL.Path, r.URL.RawPath = "/"+bucket+r.URL.Path, ""
	}
	r.Header.Del("Authorization")
	r.Header.Del("X-Amz-Security-Token") // the shell may have one for an AWS account
	r.Header.Del("Expect")
	r.Header.Set("Accept-Encoding", "identity") // a transport would decode an object that is stored with gzip
}

// unavailable returns an error after which S3 clients try again.
func unavailable(cause error) error {
	return s3api.Errorf(http.StatusServiceUnavailable, "ServiceUnavailable", "%v", cause)
}
