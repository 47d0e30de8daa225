package engine

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// Put writes an entry and returns its place. It is on the disk then. After an error other than ErrFull it may be
// written or not.
func (b *Bucket) Put(e *Entry) (uint64, error) {
	began := time.Now()
	seq, err := b.publish(b.message(e))
	if errors.Is(err, ErrFull) && e.Removed { // which makes room
		if err = b.purge(b.subject(e.Key), 0); err == nil {
			seq, err = b.publish(b.message(e))
		}
	}
	if err == nil {
		err = b.readBack(e.Key, began)
	}
	if err != nil {
		return 0, fmt.Errorf("write %.80q: %w", e.Key, err)
	}
	return seq, b.folder.synced()
}

// readBack looks for a key that was written since some time. A server that misses its damaged entry deletes the new one
// in that one's place.
func (b *Bucket) readBack(key string, since time.Time) error {
	_, err := b.Get(key)
	if !errors.Is(err, ErrNone) {
		return err
	}
	if limits := b.Info().Limits; time.Since(since) > cmp.Or(limits.Age, limits.Remembers())/2 {
		return nil // it may have ended
	}
	b.health.fail("what was written can't be read")
	return ErrFault
}

// message returns an entry as the server gets it.
func (b *Bucket) message(e *Entry) *nats.Msg {
	m := nats.NewMsg(b.subject(e.Key))
	m.Data = e.encode()
	if forget := b.Info().Limits.Forget; e.Removed && forget > 0 {
		m.Header.Set("Nats-TTL", forget.String())
	}
	return m
}

func (b *Bucket) messages(list []*Entry) (out []*nats.Msg) {
	for _, e := range list {
		out = append(out, b.message(e))
	}
	return out
}

// purge deletes the messages of a subject that come before a place; 0 = all.
func (b *Bucket) purge(subject string, before uint64) error {
	var answer server.JSApiStreamPurgeResponse
	return b.engine.call("STREAM.PURGE."+b.id, server.JSApiStreamPurgeRequest{Subject: subject, Sequence: before}, &answer)
}

// The server writes up to maxBatch entries as one, with one sync. It writes them twice for that, which costs as much as
// some ten syncs and the bytes: few entries, or large ones, go one after the other.
const (
	minBatch = 10
	maxBatch = 1000
	maxTwice = 64 << 10 // bytes of an entry in a batch, on average
)

// PutAll writes entries in their order, whatever their keys have, and returns when all are on the disk.
func (b *Bucket) PutAll(list []*Entry) error {
	if len(list) < minBatch {
		return b.PutNew(list)
	}
	from := 0
	for i, e := range list {
		if e.Removed {
			continue
		}
		if _, err := b.Get(e.Key); errors.Is(err, ErrNone) {
			continue
		}
		if err := b.PutNew(list[from:i]); err != nil {
			return err
		}
		if err := b.PutNew(list[i : i+1]); err != nil {
			return err
		}
		from = i + 1
	}
	return b.PutNew(list[from:])
}

// PutNew is PutAll, in less time, for keys that have nothing to lose. In a batch the server deletes old values before the
// new ones are synced: a loss of power may leave neither.
func (b *Bucket) PutNew(list []*Entry) error {
	if len(list) == 0 {
		return nil
	}
	for part := range slices.Chunk(list, maxBatch) {
		size := 0
		for _, e := range part {
			size += len(e.Value)
		}
		write := b.batch
		if len(part) < minBatch || size > len(part)*maxTwice {
			write = b.stream
		}
		if err := write(part); err == nil {
			continue
		} else if errors.Is(err, ErrFault) {
			return err
		}
		for _, e := range part { // Put knows what to do if the bucket is full
			if _, err := b.Put(e); err != nil {
				return err
			}
		}
	}
	return b.folder.synced()
}

// stream has the server write entries one after the other, and waits for it at the end.
func (b *Bucket) stream(list []*Entry) error {
	messages := b.messages(list)
	return b.write(func(ctx context.Context, conn *nats.Conn) error {
		acks, err := conn.SubscribeSync(nats.NewInbox())
		if err != nil {
			return err
		}
		defer func() { _ = acks.Unsubscribe() }()
		for _, m := range messages {
			m.Reply = acks.Subject
			if err := conn.PublishMsg(m); err != nil {
				return err
			}
		}
		for range list {
			if _, err := acked(acks.NextMsgWithContext(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
}

// batch has the server write some entries as one: it keeps them until the last one has come.
func (b *Bucket) batch(list []*Entry) error {
	id, messages := rand.Text(), b.messages(list)
	for i, m := range messages {
		m.Header.Set("Nats-Batch-Id", id)
		m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
	}
	messages[len(list)-1].Header.Set("Nats-Batch-Commit", "1")
	_, err := b.publish(messages...)
	return err
}

// publish sends messages to the server, and returns the place that it gives to the last one.
func (b *Bucket) publish(messages ...*nats.Msg) (seq uint64, err error) {
	last := len(messages) - 1
	err = b.write(func(ctx context.Context, conn *nats.Conn) (err error) {
		for _, m := range messages[:last] {
			if err := conn.PublishMsg(m); err != nil {
				return err
			}
		}
		seq, err = acked(conn.RequestMsgWithContext(ctx, messages[last]))
		return err
	})
	return seq, err
}

// write lets send talk to the server until the bucket has a fault: the server does not answer a write that failed.
func (b *Bucket) write(send func(context.Context, *nats.Conn) error) error {
	conn, done := b.engine.connection()
	defer done()
	well := b.health.context()
	if well.Err() != nil {
		return context.Cause(well)
	}
	ctx, cancel := context.WithCancelCause(well)
	defer cancel(nil)
	defer time.AfterFunc(b.engine.cfg.patience, func() {
		b.health.suspect.Store(true)
		cancel(fmt.Errorf("%w: no answer within %v", ErrFault, b.engine.cfg.patience))
	}).Stop()
	if err := send(ctx, conn); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// acked returns the place of a write that the server answers.
func acked(reply *nats.Msg, err error) (uint64, error) {
	if err != nil {
		return 0, err
	}
	var ack server.JSPubAckResponse
	if err := json.Unmarshal(reply.Data, &ack); err != nil {
		return 0, err
	}
	switch {
	case ack.Error == nil:
		return ack.Sequence, nil
	case ack.Error.Description == server.ErrMaxBytes.Error():
		return 0, ErrFull
	}
	return 0, ack.Error
}
