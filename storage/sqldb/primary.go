package sqldb

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/panics"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	guestTimeout     = 30 * time.Second // of a call, and of a transaction
	patientLockWait  = 20 * time.Second // leaves a part of guestTimeout for the statement
	adminTimeout     = 10 * time.Minute // of a call
	adminLockTimeout = 35 * time.Second // outlasts any transaction of a guest
	adminIdleTimeout = time.Minute      // of a transaction, while another writer waits
	adminHoldTimeout = 5 * time.Minute

	// slowCall is when the response to another node begins without the result, so that the node keeps waiting for it.
	slowCall = 500 * time.Millisecond
)

// session is the primary's end of a connection.
type session struct {
	*sqlrun.Session
	key    sqlrun.Key
	file   *pagedb.File
	expiry *time.Timer // set while the session is held

	confirmed bool   // the reads of the file's latest transaction are confirmed
	leased    bool   // only a lease has confirmed them
	unwatch   func() // see Service.watch; may be nil
	unhold    func() // see replica.Group.Hold; set during a snapshot
}

func (s *session) close() {
	if s.expiry != nil {
		s.expiry.Stop()
	}
	s.Close()
	if s.unwatch != nil {
		s.unwatch()
	}
	s.allowHandover()
}

// noteCall tells the file that its client is active. SQLite may serve a call from its cache alone, and a session that is held
// for its temporary tables has had no heartbeats.
func (s *session) noteCall() {
	s.file.Touch()
	if s.unwatch != nil {
		s.file.KeepAlive()
	}
}

// delayHandover lets a snapshot finish before a planned handover, as the write lock does for other transactions.
func (s *session) delayHandover() (err error) {
	if s.unhold == nil {
		s.unhold, err = s.file.Group().Hold()
	}
	return err
}

func (s *session) allowHandover() {
	if s.unhold != nil {
		s.unhold()
		s.unhold = nil
	}
}

// servePrimary implements group.Kind.Serve. It returns an error only if the call had no effect.
func (s *Service) servePrimary(_ context.Context, g *replica.Group, gc *group.Call) (*http.Response, error) {
	c, r, key := callOf(gc), gc.Request, sqlrun.Key{Function: gc.Function, Database: gc.Name}
	if !c.forwarded {
		answer, err := s.runOnLeader(r.Context(), g, key, c)
		gc.Confirmed(c.confirmation)
		return respond(gc, answer, err)
	}
	var answer *reply
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		answer, err = s.runForwarded(r.Context(), g, key, c)
	}()
	slow := time.NewTimer(slowCall)
	defer slow.Stop()
	select {
	case <-done:
		gc.Confirmed(c.confirmation)
		return respond(gc, answer, err)
	case <-slow.C:
	}
	in, out := io.Pipe()
	go func() {
		_, _ = out.Write([]byte{' '}) // flushes the head of the response; a failure shows in the next write
		<-done
		if err != nil {
			answer = &reply{replyHead: replyHead{Refused: err.Error()}}
		}
		message, _ := answer.encode()
		_, err := io.Copy(out, message)
		out.CloseWithError(err)
	}()
	resp := group.Respond(r, http.StatusOK, http.Header{}, nil)
	resp.Header.Del("Content-Length")
	resp.Body, resp.ContentLength = in, -1
	return resp, nil
}

// runForwarded is runOnLeader for a goroutine of its own. A panic becomes a reply, because an error would promise that the
// call had no effect.
func (s *Service) runForwarded(ctx context.Context, g *replica.Group, key sqlrun.Key, c *call) (answer *reply, err error) {
	err = panics.Catch(func() (err error) {
		answer, err = s.runOnLeader(ctx, g, key, c)
		return err
	})
	if errors.Is(err, panics.ErrInternal) {
		return s.replyOf(replyHead{RolledBack: c.Resume}, &sqlrun.Outcome{Error: errUnknownOutcome(err), State: c.State}, "", true), nil
	}
	return answer, err
}

// runOnPrimary runs a call, waits until its answer may leave, and returns the reply.
func (s *Service) runOnPrimary(ctx context.Context, g *replica.Group, key sqlrun.Key, c *call) (*reply, error) {
	switch {
	case c.Heartbeat != "":
		// The caller of an open session is still alive. No statement runs.
		return s.receiveHeartbeat(key, c.Heartbeat), nil
	case c.Verify != nil:
		// The caller got an Unconfirmed reply earlier (see confirm), and now asks whether those reads were valid.
		return s.verify(ctx, g, key, c)
	}

	// A write that may depend on reads under a lease can commit only in the term of that lease.
	term, err := c.fence(ctx, g)
	if err != nil {
		return nil, err
	}

	ses := s.takeHeld(key, c.Token)
	if ses != nil && !ses.isResumedBy(c, g) {
		ses.close()
		ses = nil
	}

	// g.Reads reports whether this replica is the leader or the sole voter.
	expectsSession := c.Close || c.Resume
	switch {
	case ses == nil && expectsSession && !g.Reads():
		return nil, replica.ErrNotLeader // a node that has just started may wrongly take itself for the primary
	case c.Close: // a held session was closed above, because Close never resumes one
		return &reply{}, nil
	case c.receiptExpired(s.cfg.Groups.Clock().Now()):
		// The store may forget the receipt of an earlier attempt before this one has the lock, so the write could run twice.
		if ses != nil {
			ses.close()
		}
		return s.replyOf(replyHead{RolledBack: c.Resume}, &sqlrun.Outcome{Error: s.errReceiptExpired(), State: c.State}, "", true), nil
	case ses == nil && c.Resume && c.Repeated: // an earlier attempt at this COMMIT may have ended the session
		return s.findCommit(ctx, g, key, c)
	case ses == nil && c.Resume:
		return s.transactionLost(c), nil
	case ses == nil:
		if ses, err = s.openSession(ctx, g, key, c); err != nil {
			return nil, err
		}
	default:
		ses.noteCall()
	}

	// The commit stores this ID, so that at most one attempt of the call commits, even across a failover.
	ses.file.SetReceipt(c.Receipt)
	options := s.fileOptions(c)
	options.Term = term
	if c.Tenant != nil {
		options.Epoch, options.Schema = ses.file.Epoch(), c.Schema
		options.Name, options.MustExist = c.Tenant.Creates, c.Tenant.Creates == ""
	}
	ses.file.SetOptions(options)

	return s.runInSession(ctx, g, ses, c)
}

// isResumedBy reports whether a call continues a held session that is still usable.
func (s *session) isResumedBy(c *call, g *replica.Group) bool {
	if c.Close || !c.Resume {
		return false
	}
	return s.file.Group() == g && !s.file.TimedOut()
}

func (s *Service) openSession(ctx context.Context, g *replica.Group, key sqlrun.Key, c *call) (_ *session, err error) {
	options := s.fileOptions(c)
	if c.Tenant != nil && c.Write { // the file checks the ownership for a read, which therefore goes on during a move
		if options.Epoch, err = s.tenants.Admit(ctx, g, c.Tenant); err != nil {
			return nil, err
		}
	}

	file := s.cfg.Files.Open(g, key.Database, options)
	ses := &session{Session: s.pool.NewSession(key, file), key: key, file: file}
	if c.Write && c.request.Traits().Defers {
		if err := ses.delayHandover(); err != nil {
			return nil, err
		}
	}

	s.watch(c, ses)
	return ses, nil
}

// runInSession runs the statements of a call and confirms their outcome. It then holds the session for the next call, or closes
// it. It returns an error only if the call had no effect and can go to another primary.
func (s *Service) runInSession(ctx context.Context, g *replica.Group, ses *session, c *call) (*reply, error) {
	wasOpen, leading := ses.InTransaction(), g.Leadership()
	out := runWithTimeout(ctx, ses.Session, c)

	// Discarded means that the SQLite connection is gone. Committed means only that a commit was submitted: confirm waits
	// for its outcome.
	head := replyHead{NeedsWrite: out.NeedsWrite, RolledBack: wasOpen && out.Discarded && !out.Committed}

	// The caller may reuse the confirmation as a proof, so it names a leadership only if that has lasted for the whole call.
	head.Confirmation.Leader = leading
	err := ses.confirm(ctx, c, out, &head)
	if err != nil || head.Confirmation.Leader != leading || g.Leadership() != leading {
		head.Confirmation.Leader = replica.Leadership{}
	}
	c.confirmation = head.Confirmation

	if !ses.InTransaction() {
		ses.allowHandover()
	}

	if err != nil {
		ses.close()
		e := sqlrun.FileError(err)

		// The reason tells the client what it may repeat. Unavailable promises that this call alone is safe to repeat. That is
		// untrue if its commit may still take effect, or if the earlier statements of its transaction were lost with the
		// session.
		switch unknown := out.Committed && !errors.Is(err, pagedb.ErrAborted); {
		case unknown:
			e = errUnknownOutcome(err)
		case wasOpen && e.Reason == sqlapi.Unavailable:
			e = sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "the transaction was rolled back: %v", err)
		case !c.Resume && needsOtherPrimary(err), errors.Is(err, pagedb.ErrOtherSchema):
			return nil, err
		case e.Reason == sqlapi.UnknownOutcome: // that of another client's write, which this call has seen
			e.Reason = sqlapi.Unavailable
		}
		if out.Error != nil {
			e.Statement, e.Start = out.Error.Statement, out.Error.Start
		}
		out.Results, out.Error, head.RolledBack = nil, e, wasOpen
	} else if out.Committed && out.Error != nil && out.Error.Reason == sqlapi.Unavailable {
		out.Error.Reason = "" // the earlier statements have had their effect
	}

	bookmark := ""
	if err == nil {
		bookmark, head.Schema = ses.file.Bookmark().String(), ses.file.Schema()
	}

	s.holdOrClose(ctx, c, ses, &head)
	return s.replyOf(head, out, bookmark, true), nil
}

func needsOtherPrimary(err error) bool {
	return errors.Is(err, replica.ErrNotLeader) || errors.Is(err, store.ErrClosed) || errors.Is(err, store.ErrDamaged)
}

// holdOrClose keeps a session that has a transaction or temporary tables, if its caller can come back for it. It records the
// decision in head.
func (s *Service) holdOrClose(ctx context.Context, c *call, ses *session, head *replyHead) {
	if ses.HoldsConnection() && c.Token != "" && ctx.Err() == nil {
		head.Held, head.Transaction = true, ses.InTransaction()
		head.Snapshot = head.Transaction && !ses.Locked()
		if c.forwarded {
			ses.file.NoteRoundTrip()
		}
		s.hold(c, ses)
	} else {
		head.RolledBack = head.RolledBack || ses.InTransaction()
		ses.close()
	}
}

// fence returns the only term in which a call may commit, or 0 for any.
func (c *call) fence(ctx context.Context, g *replica.Group) (term uint64, err error) {
	if !c.MayCommit {
		return 0, nil
	}
	return group.FenceWrite(ctx, g)
}

// proofFor returns the proof of a call that has run. A lease serves only plain reads, and snapshots that end with their guest.
func (s *session) proofFor(c *call) replica.Proof {
	proof, inSnapshot := c.Proof, c.Gated && s.InTransaction() && !s.Locked()
	if c.Write && !inSnapshot {
		proof.Leases = nil
	}
	return proof
}

// confirm waits until the outcome of a call may leave, or tells a caller with an output gate to ask later.
// head.Confirmation has the leadership from before the call.
func (s *session) confirm(ctx context.Context, c *call, out *sqlrun.Outcome, head *replyHead) (err error) {
	// A confirmation covers one transaction, and one from a lease covers only reads.
	if out.Began || out.Committed || s.outgrowsLease(c) {
		s.confirmed, s.leased = false, false
	}
	head.Restarted = out.Began

	// Cause is a failure of the database file. An ordinary SQL error can reveal data, so it is confirmed like a result.
	aborted := out.Cause != nil || (out.Discarded && out.Error != nil)
	switch {
	case out.NeedsWrite: // nothing has happened, and the caller repeats the call as a write
		return nil
	case aborted && !out.Committed:
		out.Results = nil // unconfirmed results must not leave the node
		return out.Cause
	case out.Error == nil && s.InTransaction() && c.request.Traits().OnlyBegins(): // the answer reveals nothing
		return nil
	}

	// An answer needs durable data, and a proof that this node still leads. Accept checks whether the caller's proof or a
	// lease suffices, without a round trip. Below, Wait covers only durability, and Prove covers both.
	g := s.file.Group()
	proved := s.confirmed && g.Reads()
	if !proved && !out.Committed { // a commit is a newer proof
		if accepted, ok := g.Accept(ctx, s.proofFor(c)); ok && accepted.Leader == head.Confirmation.Leader {
			head.Confirmation, proved = accepted, true
		}
	}

	// Waiting under the write lock would allow only one transaction per round trip. See unconfirmed.go.
	if s.Locked() && !out.Committed {
		head.Reading = s.file.Reading()
		if c.Gated && confirmationWouldWait(g, head.Reading, proved) {
			head.Unconfirmed = true
			return nil
		}
	}

	ctx, cancel := context.WithTimeout(ctx, c.timeLimit())
	defer cancel()
	if proved {
		err = s.file.Wait(ctx)
	} else {
		var confirmation replica.Confirmation
		confirmation, err = s.file.Prove(ctx, s.proofFor(c))
		head.Confirmation = cmp.Or(confirmation, head.Confirmation)
	}

	s.confirmed, head.Settled = err == nil, err == nil
	s.leased = s.leased || head.Confirmation.Leased
	return err
}

// outgrowsLease reports whether a transaction that only a lease has confirmed is now a writer.
func (s *session) outgrowsLease(c *call) bool {
	return s.leased && (s.Locked() || c.request.Traits().Writes)
}

// confirmationWouldWait reports whether a reading depends on a commit in flight, or on a proof that other voters must give.
func confirmationWouldWait(g *replica.Group, reading pagedb.Reading, proved bool) bool {
	return reading.Pending || (!proved && !g.LeadsAlone())
}

// transactionLost is the reply to a call whose session no longer exists.
func (s *Service) transactionLost(c *call) *reply {
	e := sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "the transaction was rolled back, because it was open for too long or the primary has changed")
	return s.replyOf(replyHead{RolledBack: true}, &sqlrun.Outcome{Error: e, State: c.State}, "", true)
}

func errUnknownOutcome(cause error) *sqlapi.Error {
	const note = "may or may not have been applied"
	if strings.Contains(cause.Error(), note) {
		return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.UnknownOutcome, "%v", cause)
	}
	return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.UnknownOutcome, "%v; the write %s", cause, note)
}

func (s *Service) fileOptions(c *call) pagedb.Options {
	if c.Admin {
		return pagedb.Options{
			MaxSize:     c.MaxSize,
			Undo:        c.Undo,
			LockTimeout: adminLockTimeout,
			IdleTimeout: adminIdleTimeout,
			Timeout:     -1,
		}
	}
	return pagedb.Options{
		MaxSize:     c.MaxSize,
		Timeout:     cmp.Or(s.cfg.MaxPause, guestTimeout),
		IdleTimeout: s.cfg.MaxPause,
		MaxLockWait: patientLockWait,
	}
}

func (c *callHead) timeLimit() time.Duration {
	if c.Admin {
		return adminTimeout
	}
	return guestTimeout
}

func runWithTimeout(ctx context.Context, ses *sqlrun.Session, c *call) *sqlrun.Outcome {
	ctx, cancel := context.WithTimeout(ctx, min(cmp.Or(c.Timeout, c.timeLimit()), c.timeLimit()))
	defer cancel()
	return ses.Run(ctx, &sqlrun.Call{
		Request: c.request,
		State:   c.State,
		Write:   c.Write,
		Admin:   c.Admin,
		Fuel:    c.Fuel,
	})
}

func (s *Service) replyOf(head replyHead, out *sqlrun.Outcome, bookmark string, primary bool) *reply {
	head.State, head.Fuel, head.Computed = out.State, out.Fuel, out.Computed
	if head.Failed = out.Error != nil; head.Failed {
		head.Reason = out.Error.Reason
	}
	if head.NeedsWrite {
		return &reply{replyHead: head}
	}
	resp := sqlapi.Response{
		Results:     out.Results,
		Error:       out.Error,
		Transaction: head.Transaction,
		Snapshot:    head.Snapshot,
		Pragmas:     out.State.Pragmas,
		Bookmark:    bookmark,
		Size:        out.Size,
		Primary:     primary,
		Region:      string(s.cfg.Self.Region),
	}
	return &reply{replyHead: head, body: resp.AppendJSON(make([]byte, 0, 512))}
}

// hold keeps a session for the caller's next call. The timer only covers a caller that has vanished: the file ends an idle
// transaction much sooner if another writer waits.
func (s *Service) hold(c *call, ses *session) {
	timeout, token := cmp.Or(s.cfg.MaxPause, guestTimeout), c.Token
	if c.Admin {
		timeout = adminHoldTimeout
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held[token] = ses
	ses.expiry = time.AfterFunc(timeout, func() {
		if ses := s.takeHeld(ses.key, token); ses != nil {
			ses.close()
		}
	})
}

func (s *Service) takeHeld(key sqlrun.Key, token string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	ses := s.held[token]
	if ses == nil || ses.key != key {
		return nil
	}
	delete(s.held, token)
	ses.expiry.Stop()
	return ses
}

var errAskPrimary = errors.New("this replica cannot answer")

// serveReplica implements group.Kind.ServeStale. After an error, the call goes to the primary.
func (s *Service) serveReplica(db group.Copy, gc *group.Call) (*http.Response, error) {
	c, key := callOf(gc), sqlrun.Key{Function: gc.Function, Database: gc.Name}
	if c.request.Bookmark != "" {
		wanted, errWanted := pagedb.ParseBookmark(c.request.Bookmark)
		reached, errReached := pagedb.Position(db, key.Database)
		if errWanted != nil || errReached != nil || reached.Before(wanted) {
			return nil, errAskPrimary
		}
	}
	file := pagedb.OpenCopy(db, key.Database, s.fileOptions(c))
	ses := s.pool.NewSession(key, file)
	defer ses.Close()
	out := runWithTimeout(gc.Request.Context(), ses, c)
	// An error of SQLite may be due to a migration that has not arrived yet.
	if out.Cause != nil || (out.Error != nil && out.Error.Reason != sqlapi.Limit) {
		return nil, errAskPrimary
	}
	return respond(gc, s.replyOf(replyHead{NeedsWrite: out.NeedsWrite, Replica: true}, out, file.Bookmark().String(), false), nil)
}
