package commands

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle/command"
)

const (
	maxOutputBytes = 1 << 20  // kept for each command
	maxChunkBytes  = 16 << 10 // one write may be larger
	chunkOverhead  = 32       // bounds the number of chunks
	maxReplyBytes  = 256 << 10

	// readerTimeout is how long after its last call a client counts as attached. A command with a full buffer waits for
	// an attached client, as it would for a pipe. Without one it goes on, and its oldest output is dropped.
	readerTimeout = 3 * command.PollTime
	// deliveryTimeout is how long a stopping node waits for an attached client to fetch a result.
	deliveryTimeout = 2 * time.Second
)

// output is the end of a command's standard output and standard error, in the order in which they were written.
// Offsets count the bytes of both.
type output struct {
	mu         sync.Mutex
	chunks     []command.Chunk
	start, end int64     // offsets of the first byte in chunks, and after the last
	acked      int64     // a client has the bytes before this offset
	readAt     time.Time // of the last call
	closed     bool
	delivered  bool          // a client has been told that the command is done
	changed    chan struct{} // closed at the next change; nil if nobody waits
}

func (o *output) notify() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

// wait unlocks o until it changes or ctx is canceled.
func (o *output) wait(ctx context.Context) {
	if o.changed == nil {
		o.changed = make(chan struct{})
	}
	changed := o.changed
	o.mu.Unlock()
	defer o.mu.Lock()
	select {
	case <-changed:
	case <-ctx.Done():
	}
}

func (o *output) attached() bool { return time.Since(o.readAt) < readerTimeout }

// stream is one of a command's two writers.
type stream struct {
	ctx    context.Context
	output *output
	stderr bool
}

func (s stream) Write(p []byte) (int, error) {
	o := s.output
	o.mu.Lock()
	defer o.mu.Unlock()
	for part := range slices.Chunk(p, maxChunkBytes) {
		o.makeRoom(s.ctx)
		if last := len(o.chunks) - 1; last >= 0 && o.chunks[last].Stderr == s.stderr && len(o.chunks[last].Data) < maxChunkBytes {
			o.chunks[last].Data = append(o.chunks[last].Data, part...)
		} else {
			o.chunks = append(o.chunks, command.Chunk{Stderr: s.stderr, Data: slices.Clone(part)})
		}
		o.end += int64(len(part))
		o.notify()
	}
	return len(p), nil
}

func (o *output) makeRoom(ctx context.Context) {
	for o.end-o.start+int64(len(o.chunks))*chunkOverhead > maxOutputBytes {
		next := o.start + int64(len(o.chunks[0].Data))
		if next > o.acked && o.attached() && ctx.Err() == nil {
			patience, cancel := context.WithDeadline(ctx, o.readAt.Add(readerTimeout))
			o.wait(patience)
			cancel()
			continue
		}
		o.chunks[0], o.chunks, o.start = command.Chunk{}, o.chunks[1:], next
	}
}

func (o *output) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.notify()
}

// discardIfUnattended frees the output of a finished command, unless a client is still fetching it.
func (o *output) discardIfUnattended() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed && (o.delivered || !o.attached()) {
		o.chunks, o.start = nil, o.end
	}
}

// read returns the output from an offset on. It waits until there is some, the command ends or ctx is canceled.
func (o *output) read(ctx context.Context, from int64, withhold bool) (s command.Status) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from = min(max(from, 0), o.end)
	if !withhold {
		o.acked, o.readAt = max(o.acked, from), time.Now()
		o.notify()
	}
	for (withhold || from == o.end) && !o.closed && ctx.Err() == nil {
		o.wait(ctx)
	}
	if withhold {
		return command.Status{Withheld: true, Next: from, Done: o.closed}
	}
	s.Lost, s.Next = max(0, o.start-from), max(o.start, from)
	offset, limit := o.start, s.Next+maxReplyBytes
	for _, c := range o.chunks {
		offset += int64(len(c.Data))
		if offset > s.Next && s.Next < limit {
			c.Data = slices.Clip(c.Data[len(c.Data)-int(offset-s.Next):])
			s.Output, s.Next = append(s.Output, c), offset
		}
	}
	if s.Done = o.closed && s.Next == o.end; s.Done {
		o.delivered = true
		o.notify()
	}
	return s
}

// awaitDelivery waits until the command has ended and an attached client has its result.
func (o *output) awaitDelivery(ctx context.Context) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for !o.closed && ctx.Err() == nil {
		o.wait(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for !o.delivered && o.attached() && ctx.Err() == nil {
		o.wait(ctx)
	}
}
