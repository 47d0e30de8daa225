package blob

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	s3Attempts   = 4
	s3FirstDelay = 100 * time.Millisecond

	// s3Patience is how long a service may be unresponsive. It is below the default timeout of a function, so that the function
	// gets an error that it can catch.
	s3Patience = 25 * time.Second
	// s3StoreRate adds the time in which a slow service stores a large body.
	s3StoreRate = 10 << 20 // bytes per second
	// s3CompletePatience applies to the completion of a multipart upload, for which some services copy all parts.
	s3CompletePatience = time.Minute
	// s3DownloadPatience is shorter, because a download resumes.
	s3DownloadPatience = 10 * time.Second
)

var errS3Unresponsive = errors.New("it does not answer in time")

// ErrOutage matches the failures of an S3 service that may end by themselves.
var ErrOutage = errors.New("the S3 service is unavailable")

type outageError struct{ error }

func (e outageError) Unwrap() []error { return []error{e.error, ErrOutage} }

// isThrottled reports whether the service has turned a request down for now, without any effect.
func isThrottled(err error) bool {
	status := minio.ToErrorResponse(err).StatusCode
	return status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests
}

// isTransient reports whether another attempt may succeed soon. The failed one may have had its effect.
func isTransient(err error) bool {
	switch e := minio.ToErrorResponse(err); e.StatusCode {
	case 0: // the connection failed
		return !errors.Is(err, errS3Unresponsive) && !errors.Is(err, errReadOnly) && !errors.As(err, new(credentialsError))
	case http.StatusRequestTimeout, http.StatusInternalServerError, http.StatusBadGateway, http.StatusGatewayTimeout:
		return true
	case 499, 520, 521, 522, 523, 524: // from proxies such as Cloudflare's
		return true
	default:
		return isThrottled(err) || e.Code == "RequestTimeout" || e.Code == "ExpiredToken"
	}
}

// repeat calls attempt again after the errors that repeatable accepts, a few times at most.
func repeat(ctx context.Context, repeatable func(error) bool, attempt func() error) error {
	for n := 1; ; n++ {
		err := attempt()
		if err == nil || n == s3Attempts || !repeatable(err) {
			return err
		}
		if !backoff.Sleep(ctx, backoff.After(n, s3FirstDelay, time.Second)) {
			return err
		}
	}
}

// do makes a request that is safe to repeat, and translates its outcome.
func (s *s3Service) do(ctx context.Context, request func() error) error {
	return s.recordOutcome(ctx, repeat(ctx, isTransient, request))
}

// impatientTransport ends a request when the service makes no progress. Time spent waiting for the sender of the request's
// body, or for the reader of the response, does not count.
type impatientTransport struct{ next http.RoundTripper }

func (t impatientTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	patience := s3Patience + time.Duration(max(r.ContentLength, 0)/s3StoreRate)*time.Second
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
		patience = s3CompletePatience
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	giveUp := func() { cancel(errS3Unresponsive) }
	sending := time.AfterFunc(patience, giveUp)
	defer sending.Stop()
	r = r.WithContext(ctx)
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = &sentBody{r.Body, sending, patience}
	}
	resp, err := t.next.RoundTrip(r)
	if err != nil {
		defer cancel(nil)
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return nil, err
	}
	if r.Method == http.MethodGet {
		patience = s3DownloadPatience
	}
	resp.Body = &receivedBody{resp.Body, cancel, patience}
	return resp, nil
}

// sentBody stops a timer during each read.
type sentBody struct {
	io.ReadCloser
	timer    *time.Timer
	patience time.Duration
}

func (b *sentBody) Read(p []byte) (int, error) {
	b.timer.Stop()
	defer b.timer.Reset(b.patience)
	return b.ReadCloser.Read(p)
}

// receivedBody ends its request if a read takes too long.
type receivedBody struct {
	io.ReadCloser
	cancel   context.CancelCauseFunc
	patience time.Duration
}

func (b *receivedBody) Read(p []byte) (int, error) {
	timer := time.AfterFunc(b.patience, func() { b.cancel(errS3Unresponsive) })
	defer timer.Stop()
	return b.ReadCloser.Read(p)
}

func (b *receivedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
