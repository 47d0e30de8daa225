package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/perigee-edge/perigee/storage/store"
)

// Nodes no longer write to the embedded server. Put remains so that tests can make the data of release 0.2.

// Put writes an entry to disk and returns its sequence number. After an error other than ErrFull, the entry may or may
// not have been written.
func (b *Bucket) Put(e *store.Entry) (uint64, error) {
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
func (b *Bucket) encodeMessage(e *store.Entry) *nats.Msg {
	m := nats.NewMsg(b.subject(e.Key))
	m.Data = encode(e)
	if forget := b.Info().Limits.Forget; e.Removed && forget > 0 {
		m.Header.Set("Nats-TTL", forget.String())
	}
	return m
}

// purge deletes a subject's messages with sequence numbers below before, or all of them if before is 0.
func (b *Bucket) purge(subject string, before uint64) error {
	var answer server.JSApiStreamPurgeResponse
	return b.engine.call("STREAM.PURGE."+b.id, server.JSApiStreamPurgeRequest{Subject: subject, Sequence: before}, &answer)
}

// publish sends a message to the server and returns its sequence number.
func (b *Bucket) publish(m *nats.Msg) (seq uint64, err error) {
	err = b.runWrite(func(ctx context.Context, conn *nats.Conn) (err error) {
		seq, err = parseAck(conn.RequestMsgWithContext(ctx, m))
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
	defer time.AfterFunc(requestTimeout, func() {
		b.health.needsScrub.Store(true)
		cancel(fmt.Errorf("%w: no answer within %v", ErrFault, requestTimeout))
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
