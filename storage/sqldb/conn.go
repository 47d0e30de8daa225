package sqldb

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

const (
	closeTimeout = 10 * time.Second
	maxRefusals  = 3
)

// Conn is a connection to a database. Its methods are safe for concurrent use. Reads outside a transaction run
// concurrently, and all other calls one at a time.
type Conn struct {
	service *Service
	key     sqlrun.Key
	admin   bool
	maxSize int64
	undo    pagedb.Undo
	tenant  *tenantLink            // nil for an ordinary database; otherwise key names the catalog
	guest   *guestRun              // nil for an operator
	isolate func() scope.Isolation // set if several events share the connection; see runUnattributed

	turn sync.RWMutex // held during a call; guards the fields below
	// token is set while the primary holds the session.
	token         string
	inTransaction bool
	lost          bool // the transaction has ended, and the client has not ended it yet
	closed        bool
	state         sqlrun.State
	usedAt        time.Time // the end of the latest call that ran alone
	isolated      *isolatedTransaction
	heartbeats    *heartbeats
	unconfirmed   *unconfirmedReading // of the open transaction
	history       uint64              // pagedb.Reading.History of the open transaction, if it is known
}

// Connect opens a connection with the limits for operators, given the stored name of a database, or STORED/TENANT. It contacts
// no other node. Its calls need no migrations.
func (s *Service) Connect(function, database string) *Conn {
	database, name, isTenant := strings.Cut(database, "/")
	c := &Conn{service: s, key: sqlrun.Key{Function: function, Database: database}, admin: true}
	if isTenant {
		c.tenant = &tenantLink{target: tenant.Target{Set: tenant.Set(c.key), Name: name}, confined: true}
	}
	if fn := s.cfg.View().Desired.Functions[function]; fn != nil {
		c.maxSize = int64(manifest.ByStoredName(fn.Live.Manifest.SQL)[database].Size)
	}
	return c
}

// Run executes a request. Every failure is in the response's Error.
func (c *Conn) Run(ctx context.Context, request *sqlapi.Request) *sqlapi.Response {
	resp, _ := c.runForSchema(ctx, request)
	return resp
}

// runForSchema is Run, and also returns replyHead.Schema.
func (c *Conn) runForSchema(ctx context.Context, request *sqlapi.Request) (_ *sqlapi.Response, schema uint64) {
	var resp sqlapi.Response
	body, err := json.Marshal(request)
	if len(body) > maxAdminRequestBytes {
		err = fmt.Errorf("the request is larger than %d MiB", maxAdminRequestBytes>>20)
	}
	if err == nil {
		r := c.run(ctx, request, request.Traits(), body)
		schema, err = r.Schema, json.Unmarshal(r.body, &resp)
	}
	if err != nil {
		return &sqlapi.Response{Error: sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "%v", err)}, 0
	}
	return &resp, schema
}

// Close rolls back an open transaction, after the running calls have ended.
func (c *Conn) Close() {
	c.turn.Lock()
	defer c.turn.Unlock()
	c.closed = true
	c.release()
	c.endIsolation()
}

// reset makes the connection like a new one.
func (c *Conn) reset() *reply {
	c.turn.Lock()
	defer c.turn.Unlock()
	c.release()
	c.endIsolation()
	c.lost, c.state = false, sqlrun.State{}
	return c.emptyReply()
}

// hasSession reports whether the client may still rely on a transaction or on temporary tables.
func (c *Conn) hasSession() bool {
	c.turn.RLock()
	defer c.turn.RUnlock()
	if c.token == "" && !c.lost {
		return false
	}
	return c.admin || time.Since(c.usedAt) < guestTimeout
}

// release has the primary end the session. It does not wait, because the primary also ends an idle session by itself.
func (c *Conn) release() {
	c.keepAlive("")
	if c.token == "" {
		return
	}
	closing := &call{callHead: callHead{Token: c.token, Close: true, Tenant: c.tenant.pinned()}, request: &sqlapi.Request{}}
	c.token, c.inTransaction = "", false
	go func() {
		ctx, cancel := context.WithTimeout(group.WithRevision(context.Background(), group.Exempt), closeTimeout)
		defer cancel()
		_, _ = c.exchange(ctx, closing, []byte("{}"))
	}()
}

// run executes a request, whose JSON is body.
func (c *Conn) run(ctx context.Context, request *sqlapi.Request, traits sqlapi.Traits, body []byte) *reply {
	setsPragmas := traits.Pragma || request.Pragmas != nil
	usesTransaction := traits.Controls || request.Transaction
	if !traits.Writes && !setsPragmas && !usesTransaction {
		if r := c.runShared(ctx, request, body); r != nil {
			return r
		}
	}

	c.turn.Lock()
	defer c.turn.Unlock()
	defer func() { c.usedAt = time.Now() }()
	if c.isolate != nil {
		return c.runUnattributed(ctx, request, traits, body)
	}
	return c.runAlone(ctx, request, traits, body)
}

// runAlone executes a request while the caller holds the turn.
func (c *Conn) runAlone(ctx context.Context, request *sqlapi.Request, traits sqlapi.Traits, body []byte) *reply {
	if !c.inTransaction { // the gate keeps the reading of a transaction that was released
		c.unconfirmed, c.history = nil, 0
	}
	r := c.checkTransaction(request, traits)
	if r == nil {
		r = c.deliver(ctx, request, traits, body)
	}
	if c.inTransaction {
		c.keepAlive(c.token)
	} else {
		c.keepAlive("")
	}
	c.noteReading(r, traits)
	return r
}

// deliver sends a request, and updates the connection from the reply.
func (c *Conn) deliver(ctx context.Context, request *sqlapi.Request, traits sqlapi.Traits, body []byte) *reply {
	// A client sends back the pragmas of an earlier reply, so that they outlast the connection that set them.
	if request.Pragmas != nil && !c.inTransaction {
		c.state.Pragmas = maps.Clone(request.Pragmas)
	}

	// A write may leave a session open, so it names one in advance with a token. Held in the reply says that the primary
	// has kept that session, and Resume continues it.
	head := callHead{State: c.state, Write: traits.Writes || c.inTransaction, Token: c.token, Resume: c.token != ""}
	for {
		if head.Write && head.Token == "" {
			head.Token = rand.Text()
		}

		head.MayCommit = c.mayCommit(traits, head.Write)
		if head.MayCommit { // the commit could store what the guest has read, still unconfirmed, elsewhere
			if r := c.awaitOtherReadings(ctx, traits); r != nil {
				return r
			}
		}

		c.keepAlive(head.Token) // heartbeats show the primary that the session still has a client

		// A receipt makes a write safe to repeat. It expires, so it suits only calls that are small enough to arrive in
		// time.
		send := c.send
		if len(body) <= maxRepeatedBytes && c.needsReceipt(&head, traits) {
			send = c.sendWithReceipt
		}

		r, answered := send(ctx, head, request, body)
		if !answered {
			// The primary may hold a session under this token, in an unknown state.
			c.token = head.Token
			if c.inTransaction {
				c.lost = !endsTransaction(traits)
			}
			c.release()
			return r
		}

		c.lost = r.RolledBack && c.inTransaction && !endsTransaction(traits)
		c.token, c.inTransaction = "", r.Transaction
		if r.Held {
			c.token = head.Token
		}

		// The traits are only a guess from keywords. If SQLite needs the write lock after all, nothing has run yet.
		if r.NeedsWrite && !head.Write {
			head.Write, head.Resume = true, r.Held
			continue
		}

		c.state = r.State
		if r.RolledBack && isRollback(traits) { // the client has what it asked for
			return c.emptyReply()
		}
		return r
	}
}

// mayCommit reports whether a call could make a write durable. write says that it may take the write lock.
func (c *Conn) mayCommit(traits sqlapi.Traits, write bool) bool {
	if traits.Commits {
		return true
	}
	if !write || traits.OnlyBegins() {
		return false
	}

	// Outside a transaction, each statement commits by itself.
	mayContinueAfterRollback := traits.Controls && traits.Count > 1
	return !c.inTransaction || mayContinueAfterRollback
}

// needsReceipt reports whether a call is a write without a session, or the COMMIT of an open transaction. With a receipt,
// these can be sent again if their outcome is unknown.
func (c *Conn) needsReceipt(head *callHead, traits sqlapi.Traits) bool {
	if !head.MayCommit || !head.Write {
		return false
	}
	return !head.Resume || (c.inTransaction && endsTransaction(traits))
}

// runShared runs a read that changes nothing about the connection. It returns nil if the call is not of that kind after all.
func (c *Conn) runShared(ctx context.Context, request *sqlapi.Request, body []byte) *reply {
	c.turn.RLock()
	defer c.turn.RUnlock()
	if c.token != "" || c.lost || c.closed {
		return nil
	}
	if r, _ := c.send(ctx, callHead{State: c.state}, request, body); !r.NeedsWrite {
		return r
	}
	return nil
}

// checkTransaction answers a call that would run outside the transaction in which the client believes itself to be.
func (c *Conn) checkTransaction(request *sqlapi.Request, traits sqlapi.Traits) *reply {
	switch {
	case c.closed:
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "the connection is closed"))
	case !c.lost && (!request.Transaction || c.inTransaction):
		return nil
	case isRollback(traits):
		c.lost = false
		return c.emptyReply()
	case traits.Verb == "BEGIN":
		c.lost = false
		return nil
	}
	c.lost = c.lost && !endsTransaction(traits)
	return failure(sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "the transaction was rolled back after an earlier error, or when its request ended: start it again"))
}

func isRollback(t sqlapi.Traits) bool { return t.Count == 1 && t.Verb == "ROLLBACK" && !t.Partial }

func endsTransaction(t sqlapi.Traits) bool {
	isCommit := t.Count == 1 && (t.Verb == "COMMIT" || t.Verb == "END")
	return isCommit || isRollback(t)
}

// emptyReply is the reply to a ROLLBACK that has nothing left to do.
func (c *Conn) emptyReply() *reply {
	resp := sqlapi.Response{Results: []sqlapi.Result{{Columns: []string{}}}, Pragmas: c.state.Pragmas, Primary: true}
	return &reply{status: http.StatusOK, body: resp.AppendJSON(nil)}
}

// send delivers a call and accounts for it. If there is no answer, the reply explains that.
func (c *Conn) send(ctx context.Context, head callHead, request *sqlapi.Request, body []byte) (r *reply, answered bool) {
	if c.tenant != nil {
		return c.sendToTenant(ctx, head, request, body)
	}
	return c.sendToCell(ctx, head, request, body)
}

// sendToCell is send once the group is known.
func (c *Conn) sendToCell(ctx context.Context, head callHead, request *sqlapi.Request, body []byte) (r *reply, answered bool) {
	head.Admin, head.MaxSize, head.Undo = c.admin, c.maxSize, c.undo
	head.Snapshots, head.Patient, head.Watched = true, true, true
	head.Gated = c.guest != nil && c.guest.scope.Gated && !c.admin
	if deadline, ok := ctx.Deadline(); ok {
		head.Timeout = max(1, time.Until(deadline))
	}
	done := c.guest.prepare(ctx, c.service.cfg.Groups, c.key, &head)
	var err error
	for range maxRefusals {
		r, err = c.exchange(ctx, &call{callHead: head, request: request}, body)
		if lost, ok := errors.AsType[unansweredError](err); ok && errors.Is(lost.error, group.ErrFailedOver) && head.leavesNoEffect() {
			continue
		}
		if err != nil || r.Refused == "" {
			break
		}
		err = errors.New(r.Refused)
	}
	if err == nil {
		done(&r.replyHead)
		return r, true
	}
	done(nil)
	status, _ := errors.AsType[*group.StatusError](err)
	switch {
	case errors.As(err, new(unansweredError)) && head.MayCommit:
		return failure(errUnknownOutcome(err)), false
	case c.inTransaction:
		return failure(sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "the transaction was rolled back: %v", err)), false
	case status != nil && status.Status == http.StatusForbidden:
		return failure(sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "%v", err)), false
	}
	return failure(sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.Unavailable, "%v", err)), false
}

// unansweredError is the failure of a call that may have run.
type unansweredError struct{ error }

// exchange routes a call to the primary, or to a local replica.
func (c *Conn) exchange(ctx context.Context, message *call, body []byte) (*reply, error) {
	s := c.service

	// The data passes through this node, so the function's placement rules must allow it.
	if err := group.Allows(s.cfg.View(), c.key.Function, s.cfg.Self); err != nil {
		return nil, err
	}

	// Small writes wait for the write lock at the primary. Large ones would pile up on their way there. A call within a
	// transaction must not wait behind those that need its lock.
	isNewWrite := message.Write && !message.Resume && !message.Repeated
	if isNewWrite && len(body) > group.LargeWriteBytes {
		done, err := s.cfg.Groups.Admit(ctx, group.PendingWrite{
			Function: c.key.Function,
			Stores:   "SQL databases",
			Bytes:    len(body),
		})
		if err != nil {
			return nil, err
		}
		defer done()
	}

	// A primary that stops in the middle of a response must not be waited for until its connection times out. A working
	// primary enforces timeLimit itself, so this timeout is longer.
	ctx, cancel := context.WithTimeout(ctx, 2*message.timeLimit())
	defer cancel()
	groupCall := s.newGroupCall(ctx, c.key, message, append(encodeHead(message.callHead), body...))
	resp, err := s.cfg.Groups.Route(groupCall)
	if err != nil && !groupCall.MayHaveRun() {
		return nil, err
	} else if err != nil {
		return nil, unansweredError{err}
	}
	defer resp.Body.Close()

	if local, ok := resp.Body.(localBody); ok { // the reply is from this process, and needs no decoding
		local.reply.status = http.StatusOK
		return local.reply, nil
	}

	// The response to a slow call begins before the commit, so it has no length, and its bookmark lacks the write. The
	// request's later reads must still see that write, whose position is unknown.
	if message.MayCommit && resp.ContentLength < 0 {
		defer group.NoteWrite(ctx, c.key.Function, bookmark.Unknown)
	}

	// An urgent call has higher limits for buffers. Refusing the memory for this reply would lose the commit's outcome.
	if message.MayCommit {
		buffers.From(ctx).MarkUrgent()
	}

	return c.decodeReply(ctx, resp)
}

// decodeReply converts the response of another node or process. It returns an unansweredError if the call may have run.
func (c *Conn) decodeReply(ctx context.Context, resp *http.Response) (*reply, error) {
	answer, err := readReply(ctx, resp)
	r := &reply{status: http.StatusOK}
	switch {
	case err != nil:
	case resp.StatusCode < http.StatusInternalServerError && resp.StatusCode != http.StatusOK:
		return nil, group.Errorf(resp.StatusCode, "%s", bytes.TrimSpace(answer))
	case resp.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s", bytes.TrimSpace(answer))
	default:
		r.body, err = decodeHead(answer, &r.replyHead)
	}
	if err != nil {
		return nil, unansweredError{err}
	}
	return r, nil
}

// readReply reads the response of another node within this node's budget for buffers.
func readReply(ctx context.Context, resp *http.Response) ([]byte, error) {
	if resp.ContentLength < 0 {
		return buffers.ReadAll(ctx, resp.Body, 2) // in parts, and joined
	}
	if err := buffers.From(ctx).Grow(ctx, int(resp.ContentLength)); err != nil {
		return nil, err
	}

	answer := bytes.NewBuffer(make([]byte, 0, resp.ContentLength+bytes.MinRead))
	_, err := io.Copy(answer, resp.Body)
	return answer.Bytes(), err
}
