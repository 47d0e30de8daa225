package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/transfer"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	defaultUploadRetryTime = time.Minute
	uploadRetryDelay       = time.Second
	maxFruitlessUploads    = 4 // attempts in a row that reach the node but add no bytes
	uploadProgressInterval = 250 * time.Millisecond
)

// UploadOffer says how to upload a bundle ahead of its deploy.
type UploadOffer struct {
	Node    perigee.NodeID `json:"node,omitempty"`    // the replica that will store it; "" = send it with the deploy
	Offset  int64          `json:"offset,omitempty"`  // where an earlier upload stopped
	Bases   []UploadBase   `json:"bases,omitempty"`   // files on Node from which the upload can copy
	Skipped []DeployEvent  `json:"skipped,omitempty"` // a StepWaiting for each replica that has refused
}

// UploadBase is a bundle, or the start of one, with the hashes of its chunks.
type UploadBase struct {
	Digest perigee.Digest `json:"digest"`
	Index  []byte         `json:"index"`
}

// CodeUploadUnusable is the error code of a deploy whose upload is missing, wrong, or on a node that is no longer a replica.
// The deploy had no effect, and can be repeated with the whole bundle.
const CodeUploadUnusable = "upload_unusable"

// ErrUploadUnusable matches the error of a deploy that failed with CodeUploadUnusable.
var ErrUploadUnusable = errors.New("the uploaded bundle cannot be used")

// refusedUploadError is a failure that, unlike a broken connection, is likely to repeat.
type refusedUploadError struct{ error }

func isRefusedUpload(err error) bool { return errors.As(err, new(refusedUploadError)) }

// bundleUpload sends the bundle of one revision as a difference.
type bundleUpload struct {
	client   *Client
	function string
	heads    []perigee.Digest // the records that the deploy replaces
	archive  io.ReaderAt
	size     int64
	records  bytes.Buffer
	progress func(DeployEvent)
}

// uploadBundle uploads a bundle ahead of its deploy, and returns the replica that has it. It returns "" if the deploy has
// to carry the bundle.
func (p *UserClient) uploadBundle(ctx context.Context, opt DeployOptions, m *perigee.Manifest, unsigned unsignedDeploy, progress func(DeployEvent)) (perigee.NodeID, error) {
	if opt.Archive == nil || unsigned.size < transfer.MinSize {
		return "", nil
	}

	revision, pointer, err := p.signDeploy(ctx, opt, m, unsigned)
	if err != nil {
		return "", err
	}
	u := &bundleUpload{
		client:   p.Client,
		function: m.Name,
		heads:    unsigned.old.Heads,
		archive:  opt.Archive,
		size:     int64(unsigned.size),
		progress: progress,
	}
	if err := WriteFrames(&u.records, revision, pointer); err != nil {
		return "", err
	}

	node, err := u.run(ctx, cmp.Or(opt.RetryTime, defaultUploadRetryTime))
	if err != nil {
		return "", fmt.Errorf("deploy %s: nothing was changed: upload the bundle: %w; run the deploy again: it continues where this one stopped", m.Name, err)
	}
	return node, nil
}

// deployUploaded deploys the upload on a replica. If on is "" or the upload is unusable, it sends the whole archive.
func (c *Client) deployUploaded(ctx context.Context, on perigee.NodeID, revision, pointer []byte, archive io.Reader, progress func(DeployEvent)) (DeployEvent, error) {
	if on != "" {
		last, err := c.deploy(ctx, "/v1/deploy?uploaded="+url.QueryEscape(string(on)), revision, pointer, http.NoBody, progress)
		if !errors.Is(err, ErrUploadUnusable) {
			return last, err
		}
		progress(DeployEvent{Step: StepResuming, Node: on, Detail: err.Error()})
	}
	return c.Deploy(ctx, revision, pointer, archive, progress)
}

// run resumes the upload after each interruption. It waits up to retryTime for the node and a replica to return.
func (u *bundleUpload) run(ctx context.Context, retryTime time.Duration) (perigee.NodeID, error) {
	reached, fruitless, lastContact := map[perigee.NodeID]int64{}, 0, time.Now()
	for first := true; ; first = false {
		offer, err := u.post[UploadOffer](ctx, "/v1/uploads", http.NoBody)
		refusedForGood := isRefusedUpload(err) && (first || u.hasConflict(ctx))
		if refusedForGood || errors.Is(err, peerlink.ErrIdentityRefused) {
			return "", nil // the deploy will report the same error
		}
		if err == nil && offer.Node != "" {
			err = u.send(ctx, offer)
		}
		if err == nil {
			return offer.Node, nil
		}

		// A refused offer is not an attempt, because the only replica may be restarting.
		if offer.Node != "" {
			fruitless, lastContact = fruitless+1, time.Now()
		}
		if offer.Offset > reached[offer.Node] {
			reached[offer.Node], fruitless = offer.Offset, 0
		}
		if fruitless == maxFruitlessUploads && isRefusedUpload(err) {
			return "", nil
		}

		givesUp := fruitless == maxFruitlessUploads || time.Since(lastContact) >= retryTime
		if givesUp || !backoff.Sleep(ctx, uploadRetryDelay) {
			return "", err
		}
		u.progress(DeployEvent{Step: StepResuming, Detail: err.Error()})
	}
}

// hasConflict reports whether somebody else has changed the function since the deploy began.
func (u *bundleUpload) hasConflict(ctx context.Context) bool {
	_, now, _ := u.client.Function(ctx, u.function) // a failed request lists no heads
	return slices.ContainsFunc(now.Heads, func(head perigee.Digest) bool { return !slices.Contains(u.heads, head) })
}

// send uploads the part of the bundle that the offer lacks.
func (u *bundleUpload) send(ctx context.Context, offer UploadOffer) error {
	for _, e := range offer.Skipped {
		u.progress(e)
	}

	query := url.Values{"offset": {strconv.FormatInt(offer.Offset, 10)}}
	var indexes []transfer.Index
	for _, base := range offer.Bases {
		query.Add("base", base.Digest.String())
		indexes = append(indexes, base.Index)
	}
	difference, err := transfer.Compare(ctx, u.archive, offer.Offset, u.size, indexes...)
	if err != nil {
		return refusedUploadError{err}
	}

	body, encoder := io.Pipe()
	defer body.Close()
	go func() { encoder.CloseWithError(difference.Encode(encoder)) }()

	event := DeployEvent{Step: StepSending, Node: offer.Node, Detail: "the bundle", Total: perigee.Bytes(difference.Literal)}
	return reportUpload(u.progress, event, difference.Encoded, func() error {
		_, err := u.post[struct{}](ctx, "/v1/uploads/"+url.PathEscape(string(offer.Node))+"?"+query.Encode(), body)
		return err
	})
}

// post sends the deploy's records, followed by rest.
func (u *bundleUpload) post[T any](ctx context.Context, path string, rest io.Reader) (out T, err error) {
	resp, err := u.client.do(ctx, http.MethodPost, path, io.MultiReader(bytes.NewReader(u.records.Bytes()), rest))
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()

	out, err = u.client.decode[T](resp)
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusServiceUnavailable {
		return out, refusedUploadError{err}
	}
	return out, err
}

// reportUpload runs upload, and reports event with the bytes sent so far. It calls progress only on the caller's goroutine.
func reportUpload(progress func(DeployEvent), event DeployEvent, sent func() int64, upload func() error) error {
	progress(event)
	done := make(chan error, 1)
	go func() { done <- upload() }()

	for tick := time.Tick(uploadProgressInterval); ; {
		select {
		case <-tick:
			event.Sent = min(event.Total, perigee.Bytes(sent()))
			progress(event)
		case err := <-done:
			return err
		}
	}
}
