package blob

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// partTimeout is how long a download waits for the next part of a stream before it opens another one.
	partTimeout = 15 * time.Second
	maxStreams  = 3 // for one part
)

// download is the body of an embedded object. It reads by the object's token, so a write to the key does not affect it.
// It holds no transaction between reads.
//
// Without a replica on this node, it reads one stream of parts from the primary, whose flow control fills the link within the
// node's budget for receive windows. After a failure, it resumes with another stream.
type download struct {
	embedded
	ctx    context.Context
	cancel context.CancelFunc
	object *Object

	next, end int64 // the bytes that are not fetched yet
	data      []byte
	err       error

	parts     *cbor.Decoder // nil without a stream
	endStream context.CancelFunc
}

func (e embedded) newDownload(ctx context.Context, o *Object, wanted Range, first []byte) (io.ReadCloser, error) {
	lease, held := buffers.From(ctx), int(min(wanted.Length, maxReadBytes))
	if !lease.TryGrow(held) {
		first = nil // a waiting download holds no data
		if err := lease.Grow(ctx, held); err != nil {
			return nil, group.BufferError(err)
		}
	}

	d := &download{
		embedded: e,
		object:   o,
		data:     first,
		next:     wanted.Offset + int64(len(first)),
		end:      wanted.Offset + wanted.Length,
	}
	d.ctx, d.cancel = context.WithCancel(ctx)
	if d.next < d.end {
		e.trackDownload(d)
	}
	return d, nil
}

func (d *download) Read(p []byte) (int, error) {
	if len(d.data) == 0 && d.err == nil {
		if d.next == d.end {
			return 0, io.EOF
		}
		data, err := d.fetch(min(maxReadBytes, d.end-d.next))
		if err != nil {
			d.err = fmt.Errorf("download %.80q from blob store %s: %w", d.object.Key, d.name, err)
		}
		d.data, d.next = data, d.next+int64(len(data))
		if err != nil || d.next == d.end {
			d.cancel()
		}
	}
	n := copy(p, d.data)
	d.data = d.data[n:]
	return n, d.err
}

// fetch returns the next part. It prefers this node's replica, which needs no round trip.
func (d *download) fetch(length int64) (data []byte, err error) {
	v := d.cfg.View()
	if err := group.Allows(v, d.function, d.cfg.Self); err != nil {
		return nil, err
	}
	if g := d.cfg.Groups.ReplicaOf(v, d.function); g != nil && d.parts == nil {
		err := g.View(func(tx *store.Tx) error {
			data = tx.ReadBlob(d.object.Version, d.next, length)
			return nil
		})
		if err == nil && int64(len(data)) == length {
			return data, nil
		}
	}
	for streams := 0; streams < maxStreams; {
		isNew := d.parts == nil
		if isNew {
			streams++
			if err := d.openStream(); err != nil {
				return nil, err
			}
		}
		var part reply
		stalled := time.AfterFunc(partTimeout, d.endStream)
		err = d.parts.Decode(&part)
		stalled.Stop()
		if err == nil && int64(len(part.Data)) == length {
			return part.Data, nil
		}
		d.endStream()
		d.parts = nil
		if err == nil && isNew {
			return nil, unavailable("the object was replaced or deleted, and its data is gone")
		}
	}
	return nil, unavailable("the primary's response was cut off: %v", err)
}

func (d *download) openStream() error {
	req := &request{Read: readData, Token: d.object.Version, Range: &Range{d.next, d.end - d.next}, Stream: true}
	body, err := cbor.Marshal(req)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(d.ctx)
	parts, err := group.SuccessfulBody(d.cfg.Groups.Route(d.newCall(d.storeID, d.newPost(ctx, req), req, body)))
	if err != nil {
		cancel()
		return err
	}
	stream := &partStream{body: parts}
	context.AfterFunc(ctx, stream.close)
	d.parts, d.endStream = decoder.NewDecoder(stream), cancel
	return nil
}

func (d *download) Close() error {
	d.cancel()
	return nil
}

// partStream is a response body that is closed when its context ends, once the Read that this interrupts has returned.
type partStream struct {
	mu   sync.Mutex // guards body
	body io.ReadCloser
}

func (s *partStream) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.body.Read(p)
}

func (s *partStream) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.body.Close()
}
