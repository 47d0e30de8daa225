package blob

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/signedurl"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
)

var (
	errBadSignature = &Error{http.StatusForbidden, codeAccessDenied, "the signature of this URL is invalid or was revoked: ask for a new URL"}
	errURLExpired   = &Error{http.StatusForbidden, codeAccessDenied, "this URL has expired: ask for a new one"}
)

// ServeSigned answers a client's request for a signed URL of the function with manifest m.
func (s *Service) ServeSigned(m *perigee.Manifest, r *http.Request) *http.Response {
	began := time.Now()
	resp, err := s.serveSigned(m, r)
	if err != nil {
		e := ErrorOf(err)
		text := e.Text
		if e.Status >= http.StatusInternalServerError && r.Context().Err() == nil { // the cause names nodes and settings
			text = http.StatusText(e.Status)
			s.signedFailures.Do(func() { s.log.Warn("request for a signed URL failed", "function", m.Name, "err", err) })
		}
		h := http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
		if resp != nil {
			h["Content-Range"] = resp.Header["Content-Range"]
		}
		resp = group.Respond(r, e.Status, h, []byte(text+"\n"))
	}
	confine(resp)
	if s.cfg.Observe != nil {
		s.cfg.Observe(r.Method == http.MethodPut, resp.StatusCode, time.Since(began))
	}
	return resp
}

func (s *Service) serveSigned(m *perigee.Manifest, r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodOptions { // it always succeeds, so that a script can read why its URL is refused
		return group.Respond(r, http.StatusNoContent, http.Header{
			"Access-Control-Allow-Methods": {"GET, HEAD, PUT"},
			"Access-Control-Allow-Headers": {"*"},
			"Access-Control-Max-Age":       {"3600"},
		}, nil), nil
	}
	l, grant, err := s.verifyURL(m, r)
	switch {
	case err != nil:
		return nil, err
	case r.Header.Get("Upgrade") != "":
		return nil, invalid("a signed URL cannot open a WebSocket")
	case grant.Upload && r.Method == http.MethodPut:
		return l.receiveSigned(r, grant)
	case grant.Upload:
		return nil, &Error{http.StatusForbidden, codeAccessDenied, "this URL only allows PUT"}
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return nil, &Error{http.StatusForbidden, codeAccessDenied, "this URL only allows GET and HEAD"}
	}
	resp, _, err := ServeDownload(r, l, grant.Key)
	if err == nil && resp.StatusCode != http.StatusNotModified && grant.ContentType != "" {
		resp.Header.Set("Content-Type", grant.ContentType)
	}
	if err == nil && grant.Filename != "" {
		resp.Header.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": grant.Filename}))
	}
	return resp, err
}

func (s *Service) verifyURL(m *perigee.Manifest, r *http.Request) (*located, *signedurl.Grant, error) {
	claim := signedurl.Parse(m.Name, r.URL)
	if claim == nil {
		return nil, nil, errBadSignature
	}
	if time.Now().Unix() >= claim.Expires {
		return nil, nil, errURLExpired
	}
	l, err := s.openForGuest(m, manifest.DeclaredName(m.Blobs, claim.Store))
	if err != nil { // a stranger must not learn which stores exist
		return nil, nil, errBadSignature
	}
	return l, &claim.Grant, l.checkSignature(r.Context(), claim)
}

func (l *located) checkSignature(ctx context.Context, claim *signedurl.Claim) error {
	if claim.SignedBy(l.knownSigningKey()) {
		return nil
	}
	secret, err := l.fetchSigningKey(ctx) // the node that signed may have had a newer key
	if err == nil && !claim.SignedBy(secret) {
		return errBadSignature
	}
	return err
}

// receiveSigned lets the uploader choose no metadata but the media type.
func (l *located) receiveSigned(r *http.Request, g *signedurl.Grant) (*http.Response, error) {
	tooLarge := &Error{http.StatusRequestEntityTooLarge, codeTooLarge, fmt.Sprintf("this URL allows at most %d bytes, so nothing was written", g.MaxSize)}
	switch {
	case r.ContentLength > g.MaxSize:
		return nil, tooLarge
	case r.Header.Get("Content-Range") != "" || r.Header.Get("Content-Encoding") != "":
		return nil, invalid("send the whole file as the body, without Content-Range or Content-Encoding")
	case strings.HasPrefix(strings.ToLower(r.Header.Get("Content-Type")), "multipart/form-data"):
		return nil, invalid("send the file itself as the body, not a form that contains it")
	}
	options := PutOptions{OnlyIf: ConditionsOf(r.Header)}
	options.HTTP.ContentType = cmp.Or(g.ContentType, r.Header.Get("Content-Type"))
	if g.IfAbsent {
		options.OnlyIf.NotMatch = []string{"*"}
	}
	if encoded := r.Header.Get("Content-Md5"); encoded != "" {
		sum, err := base64.StdEncoding.DecodeString(encoded)
		if err != nil || len(sum) != md5.Size {
			return nil, invalid("Content-MD5 must be 16 bytes in Base64")
		}
		options.Checksums = map[string]string{"md5": hex.EncodeToString(sum)}
	}
	body, size := BodyOf(r)
	limited := http.MaxBytesReader(nil, io.NopCloser(body), g.MaxSize)
	o, err := l.Put(r.Context(), g.Key, limited, size, options)
	if errors.As(err, new(*http.MaxBytesError)) {
		return nil, tooLarge
	} else if err != nil {
		return nil, err
	}
	resp, err := group.RespondJSON(r, map[string]any{"key": o.Key, "size": o.Size, "etag": o.ETag})
	if err == nil {
		resp.Header.Set("Etag", `"`+o.ETag+`"`)
	}
	return resp, err
}

// confine keeps an object from acting in the app's origin: a page gets an origin of its own and runs no scripts, and a script
// does not pass for one of the app's. The URL is the only credential, so pages of any origin may use it.
func confine(resp *http.Response) {
	h := resp.Header
	mediaType := strings.ToLower(h.Get("Content-Type"))
	// A browser takes the last type of a list. The parts of a multipart stream have headers of their own.
	for _, active := range []string{"javascript", "ecmascript", "jscript", "livescript", "x-mixed-replace"} {
		if strings.Contains(mediaType, active) {
			h.Set("Content-Type", "text/plain; charset=utf-8")
		}
	}
	// Browsers show no PDF in a sandbox, and their viewers have no access to the origin. After a 304, the stored policy stays.
	if mediaType != "application/pdf" && resp.StatusCode != http.StatusNotModified {
		h.Set("Content-Security-Policy", "sandbox")
	}
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Access-Control-Allow-Origin", "*")
	h.Set("Access-Control-Expose-Headers", "*")
	caching := "private, no-cache, no-transform" // no cache may serve the URL after its end
	if strings.Contains(strings.ToLower(h.Get("Cache-Control")), "no-store") {
		caching = "no-store, no-transform"
	}
	h.Set("Cache-Control", caching)
	h.Del("Expires")
}
