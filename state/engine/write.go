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

// Put writes an entry to disk and returns its sequence number. After an error other than ErrFull, the entry may or may
// not have been written.
func (b *Bucket) Put(e *Entry) (uint64, error) {
	began := time.Now()
	seq, err := b.publish(b.encodeMessage(e))
	if errors.Is(err, ErrFull) && e.Removed { // a deletion frees space, so it must succeed in a full bucket
		if err = b.purge(b.subject(e.Key), 0); err == nil {
			seq, err = b.publish(b.encodeMessage(e))
		}
	}
	if err == nil {
		err = b.verifyWrite(e.Key, began)
	}
	if err != nil {
		return 0, fmt.Errorf("write %.80q: %w", e.Key, err)
	}
	return seq, b.dir.syncIfChanged()
}

// verifyWrite checks that a key can be read after a write that started at since. If the key's previous entry is corrupt
// and the server cannot find it, the server deletes the new entry instead.
func (b *Bucket) verifyWrite(key string, since time.Time) error {
	_, err := b.Get(key)
	if !errors.Is(err, ErrNone) {
		return err
	}
	if limits := b.Info().Limits; time.Since(since) > cmp.Or(limits.Age, limits.Remembers())/2 {
		return nil // the entry may have expired
	}
	b.health.markFaulty("a written entry cannot be read back")
	return ErrFault
}

// encodeMessage converts an entry to a NATS message.
func (b *Bucket) encodeMessage(e *Entry) *nats.Msg {
	m := nats.NewMsg(b.subject(e.Key))
	m.Data = e.encode()
	if forget := b.Info().Limits.Forget; e.Removed && forget > 0 {
		m.Header.Set("Nats-TTL", forget.String())
	}
	return m
}

func (b *Bucket) encodeMessages(list []*Entry) (out []*nats.Msg) {
	for _, e := range list {
		out = append(out, b.encodeMessage(e))
	}
	return out
}

// purge deletes a subject's messages with sequence numbers below before, or all of them if before is 0.
func (b *Bucket) purge(subject string, before uint64) error {
	var answer server.JSApiStreamPurgeResponse
	return b.engine.call("STREAM.PURGE."+b.id, server.JSApiStreamPurgeRequest{Subject: subject, Sequence: before}, &answer)
}

// The server writes up to maxBatchEntries entries atomically, with one sync. To do so it writes them twice, which costs
// about ten syncs plus the extra bytes. Entries are therefore written individually if they are few or large.
const (
	minBatchEntries    = 10
	maxBatchEntries    = 1000
	maxBatchEntryBytes = 64 << 10 // maximum average size of the entries in a batch
)

// PutAll writes entries in order, safely replacing existing values, and returns when all are on disk.
func (b *Bucket) PutAll(list []*Entry) error {
	if len(list) < minBatchEntries {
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

// PutNew is a faster PutAll for keys that have no value worth keeping. In a batch, the server deletes old values before
// it syncs the new ones, so a power failure may lose both.
func (b *Bucket) PutNew(list []*Entry) error {
	if len(list) == 0 {
		return nil
	}
	for part := range slices.Chunk(list, maxBatchEntries) {
		size := 0
		for _, e := range part {
			size += len(e.Value)
		}
		write := b.writeBatch
		if len(part) < minBatchEntries || size > len(part)*maxBatchEntryBytes {
			write = b.writePipelined
		}
		if err := write(part); err == nil {
			continue
		} else if errors.Is(err, ErrFault) {
			return err
		}
		for _, e := range part { // Put handles a full bucket
			if _, err := b.Put(e); err != nil {
				return err
			}
		}
	}
	return b.dir.syncIfChanged()
}

// writePipelined sends entries as individual writes and then waits for all acknowledgments.
func (b *Bucket) writePipelined(list []*Entry) error {
	messages := b.encodeMessages(list)
	return b.runWrite(func(ctx context.Context, conn *nats.Conn) error {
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
			if _, err := parseAck(acks.NextMsgWithContext(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeBatch writes entries atomically. The server buffers them until the last one arrives.
func (b *Bucket) writeBatch(list []*Entry) error {
	id, messages := rand.Text(), b.encodeMessages(list)
	for i, m := range messages {
		m.Header.Set("Nats-Batch-Id", id)
		m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
	}
	messages[len(list)-1].Header.Set("Nats-Batch-Commit", "1")
	_, err := b.publish(messages...)
	return err
}

// publish sends messages to the server and returns the sequence number of the last one.
func (b *Bucket) publish(messages ...*nats.Msg) (seq uint64, err error) {
	last := len(messages) - 1
	err = b.runWrite(func(ctx context.Context, conn *nats.Conn) (err error) {
		for _, m := range messages[:last] {
			if err := conn.PublishMsg(m); err != nil {
				return err
			}
		}
		seq, err = parseAck(conn.RequestMsgWithContext(ctx, messages[last]))
		return err
	})
	return seq, err
}

// runWrite calls send with a context that is canceled if the bucket becomes faulty, because the server does not reply
// to a failed write.
func (b *Bucket) runWrite(send func(context.Context, *nats.Conn) error) error {
	conn, done := b.engine.acquireConn()
	defer done()
	healthy := b.health.context()
	if healthy.Err() != nil {
		return context.Cause(healthy)
	}
	ctx, cancel := context.WithCancelCause(healthy)
	defer cancel(nil)
	defer time.AfterFunc(b.engine.cfg.requestTimeout, func() {
		b.health.needsScrub.Store(true)
		cancel(fmt.Errorf("%w: no answer within %v", ErrFault, b.engine.cfg.requestTimeout))
	}).Stop()
	if err := send(ctx, conn); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// parseAck returns the sequence number from the server's acknowledgment of a write.
func parseAck(reply *nats.Msg, err error) (uint64, error) {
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
