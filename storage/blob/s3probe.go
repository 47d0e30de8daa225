package blob

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	checkTimeout = 20 * time.Second
	// rewriteDelay is the time that R2 requires between two writes to a key.
	rewriteDelay = time.Second
)

// regionalHost matches the endpoints of providers other than AWS whose host name has the signing region.
var regionalHost = regexp.MustCompile(`^(?:s3\.([a-z0-9-]+)\.(?:backblazeb2\.com|wasabisys\.com|scw\.cloud|io\.cloud\.ovh\.net)|([a-z0-9]+)\.your-objectstorage\.com)$`)

func signingRegion(c S3Config, endpoint *url.URL) string {
	derived := s3utils.GetRegionFromURL(url.URL{Host: endpoint.Hostname()})
	if m := regionalHost.FindStringSubmatch(endpoint.Hostname()); m != nil {
		derived = m[1] + m[2]
	}
	return cmp.Or(c.SigningRegion, derived, "us-east-1")
}

// Check writes, reads, lists and deletes an object as a backup does, and finds out whether the bucket is Conditional.
func (b *Bucket) Check(ctx context.Context) error {
	name := b.service.Load().name
	ctx, cancel := context.WithTimeoutCause(ctx, checkTimeout, unavailable("the S3 service %s is unusable: %v", name, errS3Unresponsive))
	defer cancel()
	dir, data := "_check-"+newToken()+"/", []byte("check")
	key := dir + "object"
	if err := b.do(ctx, func(s *s3Service) error { return s.putSmall(ctx, key, data, false) }); err != nil {
		return fmt.Errorf("write a test object: %w", err)
	}
	stored, errGet := b.Get(ctx, key, len(data)+1)
	listed, errList := b.List(ctx, dir, "", 0)
	errCondition := b.do(ctx, func(s *s3Service) error { return b.tryCondition(ctx, s, key, data) })
	switch errDelete := b.Delete(ctx, key); {
	case errGet != nil:
		return fmt.Errorf("read a test object: %w", errGet)
	case errList != nil:
		return fmt.Errorf("list a test object: %w", errList)
	case errCondition != nil:
		return fmt.Errorf("try a conditional write: %w", errCondition)
	case errDelete != nil:
		return fmt.Errorf("delete a test object: %w", errDelete)
	case !bytes.Equal(stored, data) || len(listed) != 1 || listed[0].Size != int64(len(data)):
		return fmt.Errorf("the S3 service %s does not return or list a new object correctly: use a service with strong consistency", name)
	}
	return nil
}

// tryCondition writes to a key that exists. Garage ignores the condition, and Backblaze B2 refuses it.
func (b *Bucket) tryCondition(ctx context.Context, s *s3Service, key string, data []byte) error {
	err := s.putSmall(ctx, key, data, true)
	switch status := minio.ToErrorResponse(err).StatusCode; {
	case status == http.StatusPreconditionFailed:
		b.unconditional.Store(false)
	case err == nil, status == http.StatusNotImplemented, status == http.StatusBadRequest && !isTransient(err):
		b.unconditional.Store(true)
	case isThrottled(err):
		backoff.Sleep(ctx, rewriteDelay)
		return err
	default:
		return err
	}
	return nil
}

// suitsBackups reports whether a service that has failed the check for blob stores passes the one for backups.
func (s *s3Service) suitsBackups(ctx context.Context) bool {
	b, err := OpenBucket(s.name, s.cfg)
	return err == nil && b.Check(ctx) == nil
}

// isOnlyForBackups reports whether the failure of a service is no problem, because it affects only blob stores and none is there.
func (s *Service) isOnlyForBackups(location string) bool {
	if !s.services[location].backupOnly.Load() {
		return false
	}
	for _, p := range s.places.Range {
		if p.(*place).Location == location {
			return false
		}
	}
	for _, fn := range s.cfg.View().Desired.Functions {
		for _, store := range fn.Live.Manifest.Blobs {
			if store.Store == location {
				return false
			}
		}
	}
	return true
}
