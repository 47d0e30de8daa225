package main

import (
	"context"
	"sync"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/backup"
)

// meteredBucket shows the progress of the downloads from a continuous backup. It is safe for concurrent use.
type meteredBucket struct {
	backup.Bucket

	mu       sync.Mutex
	transfer *display.Transfer // nil while no progress is shown
}

// showProgress reports the downloads until done is called, which also clears the pending step.
func (b *meteredBucket) showProgress(show *display.Progress) (done func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.transfer = show.StartTransfer("receiving the backup", 0)

	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.transfer = nil
		show.ClearPending()
	}
}

// Get implements backup.Bucket.
func (b *meteredBucket) Get(ctx context.Context, key string, limit int) ([]byte, error) {
	data, err := b.Bucket.Get(ctx, key, limit)

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.transfer != nil {
		b.transfer.Write(data)
	}
	return data, err
}
