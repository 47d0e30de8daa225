package sqldb

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/store"
)

// A receipt is an ID that the caller chooses, and that is replicated with the call's commit. A primary looks for it while
// it has the write lock, and runs the call only if it is absent. A write whose outcome is unknown can thus be sent again.
// Results are not replicated, so the outcome stays unknown to the caller if the first attempt has committed. The exception
// is a COMMIT, which has no result.

const (
	// maxReceiptAge leaves a call time to get the write lock before the store forgets the receipt of an earlier attempt.
	maxReceiptAge = store.RequestLifetime / 2
	// maxRepeatedBytes limits receipts to calls that arrive well within that time.
	maxRepeatedBytes = 4 << 20
)

// sendWithReceipt is send for a write outside a transaction, or for a COMMIT.
func (c *Conn) sendWithReceipt(ctx context.Context, head callHead, request *sqlapi.Request, body []byte) (r *reply, answered bool) {
	head.Receipt = store.NewRequestID(c.service.cfg.Groups.Clock().Now())
	if r, answered = c.send(ctx, head, request, body); r.Reason != sqlapi.UnknownOutcome || ctx.Err() != nil {
		return r, answered
	}

	head.Repeated = true
	again, ok := c.send(ctx, head, request, body)
	if !ok {
		return r, false
	}

	// Most failures say nothing about the first attempt.
	knownRolledBack := head.Resume && again.Reason == sqlapi.TransactionLost
	if !again.Failed || knownRolledBack {
		return again, true
	}
	return r, false
}

// receiptExpired compares IDs, which begin with their time.
func (c *callHead) receiptExpired(now time.Time) bool {
	if c.Receipt == (store.RequestID{}) {
		return false
	}
	oldest := store.NewRequestID(now.Add(-maxReceiptAge))
	return bytes.Compare(c.Receipt[:], oldest[:]) < 0
}

func (s *Service) errReceiptExpired() *sqlapi.Error {
	return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.Unavailable, "the write was not applied, because it seems to have taken more than %v to reach %s: check the clocks of the nodes",
		maxReceiptAge, s.cfg.Self.ID)
}

// findCommit answers a repeated COMMIT whose session no longer exists.
func (s *Service) findCommit(ctx context.Context, g *replica.Group, key sqlrun.Key, c *call) (*reply, error) {
	file := s.cfg.Files.Open(g, key.Database, s.fileOptions(c))
	file.SetReceipt(c.Receipt)
	err := file.Begin(ctx, true)
	file.End()
	committed := errors.Is(err, pagedb.ErrRepeated)
	if err == nil || committed {
		err = file.Confirm(ctx)
	}
	switch {
	case err != nil:
		return nil, err
	case !committed:
		return s.transactionLost(c), nil
	}
	out := &sqlrun.Outcome{Results: []sqlapi.Result{{Columns: []string{}, LastRowID: c.State.LastRowID}}, State: c.State}
	return s.replyOf(replyHead{}, out, file.Bookmark().String(), true), nil
}
