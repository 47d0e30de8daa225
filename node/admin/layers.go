package admin

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// MissingLayers says which layers of a container a deploy has to upload.
type MissingLayers struct {
	Node       perigee.NodeID         `json:"node"`        // the replica that will store them
	FirstSlice map[perigee.Digest]int `json:"first_slice"` // by layer: where an earlier upload stopped, or 0
}

// layerUpload sends the layers of one revision.
type layerUpload struct {
	client   *Client
	layers   []perigee.Layer
	open     func(perigee.Digest) (io.ReadSeekCloser, error)
	records  bytes.Buffer
	progress func(DeployEvent)
}

// uploadLayers uploads the layers that the cluster lacks, and continues after an interruption.
func (c *Client) uploadLayers(ctx context.Context, m *perigee.Manifest, opt DeployOptions, progress func(DeployEvent), records ...[]byte) error {
	u := &layerUpload{client: c, layers: m.Layers(), open: opt.Layer, progress: progress}
	if err := WriteFrames(&u.records, records...); err != nil {
		return err
	}
	return u.run(ctx, cmp.Or(opt.RetryTime, defaultUploadRetryTime))
}

// run resumes the upload for as long as its attempts add bytes. It waits up to retryTime for the node and a replica to return.
func (u *layerUpload) run(ctx context.Context, retryTime time.Duration) error {
	leastLeft, fruitless, lastContact := map[perigee.NodeID]perigee.Bytes{}, 0, time.Now()
	for first := true; ; first = false {
		missing, err := u.client.post[MissingLayers](ctx, "/v1/layers", bytes.NewReader(u.records.Bytes()))
		if err != nil && first {
			return err // the deploy is refused
		}

		if err == nil {
			_, left := u.remaining(missing)
			if least, known := leastLeft[missing.Node]; !known || left < least {
				leastLeft[missing.Node], fruitless = left, 0
			}
			if err = u.sendAll(ctx, missing); err == nil {
				return nil
			}
			fruitless, lastContact = fruitless+1, time.Now()
		}

		givesUp := fruitless == maxFruitlessUploads || time.Since(lastContact) >= retryTime
		if givesUp || !backoff.Sleep(ctx, uploadRetryDelay) {
			return fmt.Errorf("upload the image: %w; run the deploy again: it continues where this one stopped", err)
		}
		u.progress(DeployEvent{Step: StepResuming, Detail: err.Error()})
	}
}

// remaining returns the layers to upload, and the size of their missing slices.
func (u *layerUpload) remaining(missing MissingLayers) (layers []perigee.Layer, size perigee.Bytes) {
	for _, l := range u.layers {
		if first, ok := missing.FirstSlice[l.Digest]; ok {
			layers = append(layers, l)
			size += max(0, l.Size-perigee.Bytes(first)*digest.SliceSize)
		}
	}
	return layers, size
}

func (u *layerUpload) sendAll(ctx context.Context, missing MissingLayers) error {
	wanted, size := u.remaining(missing)
	event := DeployEvent{Step: StepUploading, Node: missing.Node, Total: size}

	var sent atomic.Int64
	err := reportUpload(u.progress, event, sent.Load, func() (err error) {
		for i := 0; i < len(wanted) && err == nil; i++ {
			err = u.send(ctx, wanted[i], missing, &sent)
		}
		return err
	})
	if err != nil {
		return err
	}

	event.Step, event.Sent, event.Detail = StepUploaded, event.Total, fmt.Sprintf("%d of %d layers", len(wanted), len(u.layers))
	u.progress(event)
	return nil
}

func (u *layerUpload) send(ctx context.Context, l perigee.Layer, missing MissingLayers, sent *atomic.Int64) error {
	content, err := u.open(l.Digest)
	if err != nil {
		return err
	}
	defer content.Close()
	stream, err := bundle.NewSliceStream(content, l, missing.FirstSlice[l.Digest])
	if err != nil {
		return err
	}
	body := io.MultiReader(bytes.NewReader(u.records.Bytes()), io.TeeReader(stream, byteCounter{sent}))
	return u.client.notify(ctx, "/v1/layers/"+l.Digest.String()+"?node="+url.QueryEscape(string(missing.Node)), body)
}

type byteCounter struct{ total *atomic.Int64 }

func (c byteCounter) Write(b []byte) (int, error) {
	c.total.Add(int64(len(b)))
	return len(b), nil
}
