package blob

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/signedurl"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// The key of a store's signed URLs is in its replica group, so it reaches only the nodes that may see the objects. A node keeps
// it for Config.Lease, so a page with many URLs needs at most one round trip for them.
//
// A URL is on the function's own route, because a separate host would need its own certificate and residency.

const (
	defaultURLSeconds = 60 * 60
	maxURLSeconds     = 7 * 24 * 60 * 60 // as in S3
	maxURLOptionBytes = 255
)

// SignedURL answers a request to sign one.
type SignedURL struct {
	URL     string `json:"url"`
	Path    string `json:"path"`    // the URL without its origin
	Expires int64  `json:"expires"` // in Unix milliseconds
}

type leasedKey struct {
	secret []byte
	end    time.Time
}

// sign returns a URL on a route of the function with manifest m, which knows the store by a name.
func (l *located) sign(ctx context.Context, m *perigee.Manifest, name string, in *parsedRequest) (*SignedURL, error) {
	grant, err := parseGrant(in.key, in.query, time.Now())
	if err != nil {
		return nil, err
	}
	if m == nil || !l.declared {
		return nil, l.errNoSuchStore()
	}
	v := l.cfg.View()
	routes := (&perigee.Function{Live: &perigee.Revision{Manifest: *m}}).Routes(v.Desired.Domain)
	if fn := v.Desired.Functions[m.Name]; fn != nil {
		routes = fn.Routes(v.Desired.Domain)
	}
	if len(routes) == 0 {
		return nil, invalid("%s has no route on which to serve a signed URL: share the store with a public function, and sign there", m.Name)
	}
	secret, err := l.ensureSigningKey(ctx)
	if err != nil {
		return nil, err
	}
	grant.Store = manifest.StoredName(m.Blobs, name)
	path := signedurl.Sign(m.Name, routes[0].Path, grant, secret)
	host := manifest.RoutedSampleHost(v.Desired, routes[0].Host)
	return &SignedURL{
		URL:     "https://" + host + manifest.PublicPort(v.Observed) + path,
		Path:    path,
		Expires: grant.Expires * 1000,
	}, nil
}

func parseGrant(key string, q url.Values, now time.Time) (signedurl.Grant, error) {
	method := strings.ToUpper(cmp.Or(q.Get("method"), http.MethodGet))
	seconds, errSeconds := strconv.ParseInt(cmp.Or(q.Get("expiresIn"), strconv.Itoa(defaultURLSeconds)), 10, 64)
	maxSize, errSize := strconv.ParseInt(q.Get("maxSize"), 10, 64)
	ifAbsent, errAbsent := strconv.ParseBool(cmp.Or(q.Get("ifAbsent"), "false"))
	g := signedurl.Grant{
		Key:         key,
		Expires:     now.Add(time.Second-1).Unix() + seconds,
		Upload:      method == http.MethodPut,
		MaxSize:     maxSize,
		IfAbsent:    ifAbsent,
		ContentType: q.Get("contentType"),
		Filename:    q.Get("filename"),
	}
	switch {
	case method != http.MethodGet && !g.Upload:
		return g, invalid("cannot sign the method %.20q: use GET or PUT", method)
	case errSeconds != nil || seconds < 1 || seconds > maxURLSeconds:
		return g, invalid("invalid lifetime %.20q: use 1 to %d whole seconds, which is a week", q.Get("expiresIn"), maxURLSeconds)
	case errAbsent != nil || (q.Has("ifAbsent") && q.Get("ifAbsent") == ""):
		return g, invalid("invalid ifAbsent: use true or false")
	case g.Upload && (errSize != nil || maxSize < 1):
		return g, invalid("a URL for uploads needs a maximum size, as a positive number of bytes")
	case g.Upload && g.Filename != "":
		return g, invalid("only a URL for downloads can have a file name")
	case !g.Upload && (q.Has("maxSize") || ifAbsent):
		return g, invalid("only a URL for uploads can have a maximum size, or require that the key is absent: use the method PUT")
	case max(len(g.ContentType), len(g.Filename)) > maxURLOptionBytes || !isHeaderValue(g.ContentType+g.Filename):
		return g, invalid("the content type and the file name may each have %d bytes, without control characters", maxURLOptionBytes)
	}
	return g, checkKeys(key)
}

func (l *located) ensureSigningKey(ctx context.Context) ([]byte, error) {
	if secret := l.knownSigningKey(); secret != nil {
		return secret, nil
	}
	secret, err := l.fetchSigningKey(ctx)
	if err != nil || secret != nil {
		return secret, err
	}
	if err := l.writeSigningKey(ctx, store.OpCreateSigningKey); err != nil {
		return nil, err
	}
	return l.fetchSigningKey(ctx) // another node may have been first
}

// knownSigningKey returns the key if this node need not ask the primary for it, or else nil.
func (l *located) knownSigningKey() []byte {
	entry, _ := l.signingKeys.Load(l.storeID)
	key, _ := entry.(leasedKey)
	left := time.Until(key.end)
	if left <= 0 || group.Allows(l.cfg.View(), l.function, l.cfg.Self) != nil {
		return nil
	}
	if left < l.cfg.Lease/2 {
		l.cfg.Groups.StartJob("fetch the signing key of "+l.name, l.function, func(ctx context.Context) {
			_, _ = l.fetchSigningKey(ctx) // the request after the lease reports an error
		})
	}
	return key.secret
}

// fetchSigningKey returns nil if the store has no key.
func (l *located) fetchSigningKey(ctx context.Context) ([]byte, error) {
	if err := group.Allows(l.cfg.View(), l.function, l.cfg.Self); err != nil {
		return nil, err
	}
	began := time.Now()
	out, err := l.call(ctx, l.storeID, &request{Read: readSigningKey})
	if err != nil {
		return nil, err
	}
	l.signingKeys.Store(l.storeID, leasedKey{out.Data, began.Add(l.cfg.Lease)})
	return out.Data, nil
}

func (l *located) writeSigningKey(ctx context.Context, kind store.OpKind) error {
	secret := make([]byte, store.SigningKeyBytes)
	_, _ = rand.Read(secret) // never fails
	out, err := l.call(ctx, l.storeID, &request{Op: &store.Op{Kind: kind, Value: secret, Blob: &store.BlobOp{}}})
	if err != nil {
		return err
	}
	return l.errorOf(out.Failure)
}

// revokeURLs replaces the key, and waits until no node uses the old one.
func (l *located) revokeURLs(ctx context.Context) error {
	secret, err := l.fetchSigningKey(ctx)
	if err == nil && secret == nil && !l.declared {
		return l.errNoSuchStore()
	}
	if err != nil || secret == nil {
		return err
	}
	if err := l.writeSigningKey(ctx, store.OpReplaceSigningKey); err != nil {
		return err
	}
	l.signingKeys.Delete(l.storeID)
	backoff.Sleep(ctx, l.cfg.Lease)
	return context.Cause(ctx)
}
