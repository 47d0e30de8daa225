package blob

import (
	"context"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/store"
)

// readsAhead is the number of reads that a download has in flight or waiting for its client.
const readsAhead = 2

// download is the body of an embedded object. It reads by the object's token, so a write to the key does not affect it.
// It holds no transaction between reads.
type download struct {
	embedded
	ctx    context.Context
	cancel context.CancelFunc
	object *Object

	next, end int64 // the bytes that are not requested yet
	data      []byte
	pending   []chan fetched
	err       error
}

type fetched struct {
	data []byte
	err  error
}

func (e embedded) newDownload(ctx context.Context, o *Object, wanted Range, first []byte) *download {
	d := &download{embedded: e, object: o, data: first, next: wanted.Offset + int64(len(first)), end: wanted.Offset + wanted.Length}
	d.ctx, d.cancel = context.WithCancel(ctx)
	return d
}

func (d *download) Read(p []byte) (int, error) {
	for d.err == nil && len(d.pending) < readsAhead && d.next < d.end {
		wanted, result := Range{d.next, min(maxReadBytes, d.end-d.next)}, make(chan fetched, 1)
		d.next, d.pending = d.next+wanted.Length, append(d.pending, result)
		go func() {
			data, err := d.fetch(wanted)
			result <- fetched{data, err}
		}()
	}
	if len(d.data) == 0 && d.err == nil {
		if len(d.pending) == 0 {
			return 0, io.EOF
		}
		result := <-d.pending[0]
		if d.data, d.pending = result.data, d.pending[1:]; result.err != nil {
			d.data, d.err = nil, fmt.Errorf("download %.80q from blob store %s: %w", d.object.Key, d.name, result.err)
		}
	}
	n := copy(p, d.data)
	d.data = d.data[n:]
	return n, d.err
}

// fetch prefers this node's replica, which needs no round trip.
func (d *download) fetch(wanted Range) (data []byte, err error) {
	v := d.cfg.View()
	if err := group.Allows(v, d.function, d.cfg.Self); err != nil {
		return nil, err
	}
	if g := d.cfg.Groups.ReplicaOf(v, d.function); g != nil {
		err := g.View(func(tx *store.Tx) error {
			data = tx.ReadBlob(d.object.Version, wanted.Offset, wanted.Length)
			return nil
		})
		if err == nil && int64(len(data)) == wanted.Length {
			return data, nil
		}
	}
	out, err := d.call(d.ctx, d.storeID, &request{Read: readData, Token: d.object.Version, Range: &wanted})
	if err != nil {
		return nil, err
	}
	if int64(len(out.Data)) != wanted.Length {
		return nil, unavailable("the object was replaced or deleted, and its data is gone")
	}
	return out.Data, nil
}

func (d *download) Close() error {
	d.cancel()
	return nil
}
