package sqlrun

import (
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	// resultCopies is how many times a result is in memory while it becomes a response.
	resultCopies = 2
	// reserveStepBytes is the unit in which results are reserved. The first one is free.
	reserveStepBytes = 16 << 10
	// partBytes is the size from which rows are collected in parts. One growing slice would leave four times its size as garbage.
	partBytes = 256 << 10
)

// reserveOrAbort makes the call's buffers.Lease cover a number of bytes in addition to the finished results and parts. If it
// returns false, it has aborted the call.
func (r *run) reserveOrAbort(bytes int) bool {
	missing := r.resultBytes + r.partsBytes + bytes - r.reservedBytes - reserveStepBytes
	return missing <= 0 || r.growLease(max(missing, reserveStepBytes))
}

func (r *run) growLease(bytes int) bool {
	if r.out.Discarded {
		return false
	}

	lease := buffers.From(r.ctx)
	if r.locked && !r.call.Object { // nobody waits for the lock of an object
		lease.MarkUrgent()
	}
	if !lease.TryGrow(bytes * resultCopies) {
		if err := r.awaitLease(lease, bytes*resultCopies); err != nil {
			r.abort(r.leaseError(err))
			return false
		}
	}

	r.reservedBytes += bytes
	return true
}

// awaitLease gives up the CPU and SQLite's unused memory while it waits.
func (r *run) awaitLease(lease *buffers.Lease, bytes int) (err error) {
	r.stopMeter()
	wait := func() { err = lease.Grow(r.ctx, bytes) }
	if r.call.Guest != nil {
		r.call.Guest.Await(wait)
	} else {
		wait()
	}

	r.startMeter()
	r.pool.raiseMemoryLimit(r.conn)
	return err
}

func (r *run) leaseError(err error) *sqlapi.Error {
	switch {
	case r.ctx.Err() != nil:
		return r.interruption()
	case r.inTransaction:
		return sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "the transaction was rolled back: %v", err)
	}
	return sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "%v", err)
}
