package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/perigee-edge/perigee"
)

// s3Scheme starts the location of a store in an S3 service. The service's name follows.
const s3Scheme = "s3:"

// S3Config describes a bucket of an S3 service. All nodes must give a name the same meaning.
type S3Config struct {
	Endpoint      string         // URL without a path
	Bucket        string         // it must exist
	Prefix        string         // prefix of all keys; optional
	Region        perigee.Region // where the service keeps its data, for the hard placement rules
	SigningRegion string         // the service's own name for its region; default: from the endpoint, or us-east-1
	Credentials   string         // path of a file in the format of ~/.aws/credentials; its default profile is used
	ReadOnly      bool           // refuses all writes and deletions, for a recovery drill
}

// recheckInterval is the time between the checks of a service that fails.
const recheckInterval = time.Minute

// s3Service is the connection to a service, and what this node knows about its health.
type s3Service struct {
	name    string
	cfg     S3Config
	client  *minio.Core // it repeats no request; see s3retry.go
	invalid error       // set instead of client

	spools    *spoolSpace
	originals originalCache

	verified   atomic.Bool // the service has passed verifyCapabilities
	backupOnly atomic.Bool // it has failed the last check, but works for backups

	mu        sync.Mutex // guards the fields below
	failure   error      // of the last request or check
	inDoubt   bool       // a request has ended without an answer since the last check
	checkedAt time.Time
}

func newS3Service(name string, c S3Config, spools *spoolSpace) *s3Service {
	s := &s3Service{name: name, cfg: c, spools: spools, originals: newOriginals()}
	if s.cfg.Prefix = strings.Trim(c.Prefix, "/"); s.cfg.Prefix != "" {
		s.cfg.Prefix += "/"
	}
	u, err := url.Parse(c.Endpoint)
	if err != nil || c.Credentials == "" { // the library would look for credentials in the home directory
		s.invalid = errors.New("its endpoint or credentials are invalid")
		return s
	}
	options := minio.Options{
		Creds:  newCredentials(c.Credentials),
		Secure: u.Scheme == "https",
		Region: signingRegion(c, u),
		Transport: impatientTransport{&http.Transport{
			DialContext:         (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
			TLSHandshakeTimeout: 5 * time.Second,
			MaxIdleConnsPerHost: 32,
			IdleConnTimeout:     15 * time.Second,
			DisableCompression:  true,
		}},
		MaxRetries: 1,
	}
	if c.ReadOnly {
		options.Transport = readOnlyTransport{options.Transport}
	}
	s.client, s.invalid = minio.NewCore(u.Host, &options)
	return s
}

// open returns a store. The names of functions and stores have no slash, so no two stores overlap.
func (s *s3Service) open(id storeID) s3Store {
	return s3Store{s3Service: s, prefix: s.cfg.Prefix + id.function + "/" + id.name + "/"}
}

// recordOutcome translates the outcome of a request, and remembers whether the service works.
func (s *s3Service) recordOutcome(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil { // the client has left or the service hangs, and a check tells which
		s.mu.Lock()
		defer s.mu.Unlock()
		s.inDoubt = true
		return context.Cause(ctx)
	}

	// failure stays nil if the service works, even if it refuses this request.
	var failure error
	switch e := minio.ToErrorResponse(err); {
	case err == nil:
	case e.Code == minio.NoSuchKey:
		err = ErrNotFound
	case e.StatusCode == http.StatusPreconditionFailed, e.Code == "ConditionalRequestConflict":
		err = ErrPrecondition
	case e.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		err = ErrRange
	case e.Code == minio.NoSuchUpload:
		err = ErrNoSuchUpload
	case e.Code == minio.InvalidPart:
		err = ErrInvalidPart
	case e.Code == minio.EntityTooSmall:
		err = ErrPartTooSmall
	case e.Code == minio.EntityTooLarge, e.Code == "MetadataTooLarge", e.Code == "KeyTooLongError", e.Code == minio.XMinioInvalidObjectName,
		e.Code == "ExistingObjectIsFile", e.Code == "ExistingObjectIsDirectory":
		err = invalid("the S3 service %s refuses the request: %v", s.name, err)
	case errors.Is(err, errReadOnly):
		err = errReadOnly // this node has refused the write during a restore drill, so the service is not at fault
	case errors.As(err, new(credentialsError)):
		failure, err = err, unavailable("%v", err)
	case isTransient(err), errors.Is(err, errS3Unresponsive):
		// outageError matches ErrOutage, which tells callers that the failure may end by itself.
		failure, err = err, outageError{unavailable("the S3 service %s failed: %v", s.name, err)}
	default:
		failure, err = err, unavailable("the S3 service %s failed: %v", s.name, err)
	}

	// A successful request does not clear the failure of a service that has yet to pass its check.
	s.mu.Lock()
	defer s.mu.Unlock()
	if failure != nil || s.verified.Load() {
		s.failure = failure
	}
	return err
}

// verifyCapabilities finds out whether the service accepts this node's writes and honours their conditions. Some services
// ignore them, and would let every client win a race for a key.
func (s *s3Service) verifyCapabilities(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	err := s.invalid
	if err == nil && !s.cfg.ReadOnly {
		err = s.tryConditionalWrites(ctx)
	}
	if errors.Is(err, context.Canceled) {
		return err
	} else if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = errS3Unresponsive
	}
	s.backupOnly.Store(err != nil && s.suitsBackups(ctx))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failure, s.inDoubt, s.checkedAt = err, false, time.Now()
	if err != nil {
		return unavailable("the S3 service %s is unusable: %v", s.name, err)
	}
	s.verified.Store(true)
	return nil
}

func (s *s3Service) tryConditionalWrites(ctx context.Context) error {
	key := s.cfg.Prefix + "_check-" + newToken() // no function's name has an underscore
	put := func(set func(*minio.PutObjectOptions, string), etag string) (info minio.UploadInfo, err error) {
		o := minio.PutObjectOptions{DisableContentSha256: true}
		set(&o, etag)
		err = repeat(ctx, isThrottled, func() error {
			info, err = s.client.PutObject(ctx, s.cfg.Bucket, key, strings.NewReader("check"), 5, "", "", o)
			return err
		})
		return info, err
	}
	ifMatch, ifNoneMatch := (*minio.PutObjectOptions).SetMatchETag, (*minio.PutObjectOptions).SetMatchETagExcept
	first, err := put(ifNoneMatch, "*")
	if err != nil {
		return fmt.Errorf("write to its bucket %s: %w", s.cfg.Bucket, err)
	}
	_, errExists := put(ifNoneMatch, "*")
	_, errOther := put(ifMatch, strings.Repeat("0", 32))
	_, errSame := put(ifMatch, first.ETag)
	errRemove := repeat(ctx, isTransient, func() error { return s.client.RemoveObject(ctx, s.cfg.Bucket, key, minio.RemoveObjectOptions{}) })
	for _, err := range []error{errExists, errOther} {
		if err == nil {
			return errors.New("it ignores If-Match or If-None-Match in writes: use a service or a version with conditional writes")
		}
		if minio.ToErrorResponse(err).StatusCode != http.StatusPreconditionFailed {
			return fmt.Errorf("try a conditional write: %w", err)
		}
	}
	return cmp.Or(errSame, errRemove)
}

// health returns the last failure, and whether a check is due.
func (s *s3Service) health(now time.Time) (due bool, failure error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	needsCheck := s.failure != nil || s.inDoubt || !s.verified.Load()
	return needsCheck && now.Sub(s.checkedAt) > recheckInterval, s.failure
}
