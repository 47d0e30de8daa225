package sqldb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	maxRequestBytes      = 32 << 20
	maxAdminRequestBytes = 256 << 20
	maxHeadBytes         = 4 << 10

	// requestCopies is how many times a request is in memory: as text, decoded, with its head, and as changed pages.
	requestCopies = 4
)

// callHead is what a Conn adds to a request.
type callHead struct {
	State sqlrun.State `json:"state"`

	Write     bool `json:"write,omitempty"`      // the call may take the write lock
	MayCommit bool `json:"may_commit,omitempty"` // repeating it could apply a write twice
	Admin     bool `json:"admin,omitempty"`      // the limits for operators and commands apply

	Undo pagedb.Undo `json:"undo,omitempty"` // only with Admin

	Receipt  store.RequestID `json:"receipt,omitzero"`   // is stored with the call's first commit
	Repeated bool            `json:"repeated,omitempty"` // the outcome of an earlier attempt with this Receipt is unknown

	Token  string `json:"token,omitempty"`  // names the session if the primary has to hold it; "" = never hold it
	Resume bool   `json:"resume,omitempty"` // the primary holds the session already
	Close  bool   `json:"close,omitempty"`  // end that session

	Fuel    int64         `json:"fuel,omitempty"`    // 0 = no limit
	Timeout time.Duration `json:"timeout,omitempty"` // in nanoseconds
	MaxSize int64         `json:"max_size,omitempty"`
	// Proof spares reads a Barrier.
	replica.Proof

	Tenant  *tenant.Address `json:"tenant,omitempty"`  // nil for an ordinary database
	Schema  uint64          `json:"schema,omitempty"`  // see pagedb.Options.Schema
	Counted bool            `json:"counted,omitempty"` // the tenant's database follows such calls
	Origin  perigee.Region  `json:"origin,omitempty"`  // with Counted; see locality.Service.Origin

	Gated bool `json:"gated,omitempty"` // the caller accepts an Unconfirmed reply; see unconfirmed.go

	// Every call sets these markers, because a primary of release 0.10 reads them. This release does not.
	Snapshots bool `json:"snapshots,omitempty"`
	Watched   bool `json:"watched,omitempty"`
	Patient   bool `json:"patient,omitempty"`

	Verify    *pagedb.Reading `json:"verify,omitempty"`    // instead of statements: confirm it
	Heartbeat string          `json:"heartbeat,omitempty"` // instead of statements: the caller with this token is alive
}

// replyHead is what a Conn needs to know about a response.
type replyHead struct {
	State       sqlrun.State `json:"state"`
	Held        bool         `json:"held,omitempty"`
	Transaction bool         `json:"transaction,omitempty"`
	Snapshot    bool         `json:"snapshot,omitempty"`
	RolledBack  bool         `json:"rolled_back,omitempty"` // the service has ended a transaction that the caller had open
	NeedsWrite  bool         `json:"needs_write,omitempty"` // nothing happened; repeat the call with Write
	Refused     string       `json:"refused,omitempty"`     // why nothing happened, after the response had begun; repeat the call
	Replica     bool         `json:"replica,omitempty"`
	Failed      bool         `json:"failed,omitempty"`
	Reason      string       `json:"reason,omitempty"`

	// These are for the database of a tenant.
	Redirect    *tenant.Redirect `json:"redirect,omitempty"`     // nothing happened, because the cell does not have it
	OtherSchema bool             `json:"other_schema,omitempty"` // nothing happened, because callHead.Schema is outdated
	Schema      uint64           `json:"schema,omitempty"`       // see pagedb.File.Schema

	Fuel     int64         `json:"fuel,omitempty"`
	Computed time.Duration `json:"computed,omitempty"`

	Confirmation replica.Confirmation `json:"confirmation,omitzero"`

	Reading     pagedb.Reading `json:"reading,omitzero"`      // of a transaction that has the write lock
	Unconfirmed bool           `json:"unconfirmed,omitempty"` // the reply depends on Reading, which the caller must Verify
	Settled     bool           `json:"settled,omitempty"`     // everything that the session has read, or Verify, is confirmed
	Restarted   bool           `json:"restarted,omitempty"`   // the call has begun another transaction, and Settled is about that one
}

// call is a decoded call. It travels in the context, so that a primary on the caller's node does not decode it again.
type call struct {
	callHead
	request   *sqlapi.Request
	forwarded bool // it came from another node or process

	confirmation replica.Confirmation // set by the primary
}

type callKey struct{}

func callOf(c *group.Call) *call { return c.Request.Context().Value(callKey{}).(*call) }

func encodeHead(head any) []byte {
	line, _ := json.Marshal(head) // its types always encode
	return append(line, '\n')
}

func decodeHead(body []byte, head any) (rest []byte, err error) {
	line, rest, ok := bytes.Cut(body, []byte{'\n'})
	if !ok {
		return nil, errors.New("the message is truncated")
	}
	return rest, json.Unmarshal(line, head)
}

func decodeCall(body []byte) (*call, error) {
	c := &call{request: &sqlapi.Request{}, forwarded: true}
	rest, err := decodeHead(body, &c.callHead)
	if err == nil {
		err = json.Unmarshal(rest, c.request)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid SQL call: %w", err)
	}
	return c, nil
}

// newGroupCall wraps a call for package group. body is its encoded form.
func (s *Service) newGroupCall(ctx context.Context, key sqlrun.Key, c *call, body []byte) *group.Call {
	r := &http.Request{
		Method:        http.MethodPost,
		URL:           &url.URL{Path: "/"},
		Header:        http.Header{},
		Body:          http.NoBody,
		ContentLength: int64(len(body)),
		GetBody:       func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil },
	}

	var cell uint16
	if c.Tenant != nil {
		cell = c.Tenant.Cell
	}

	isPlainRead := !c.Write && !c.Resume && c.Tenant == nil
	return &group.Call{
		Cell:            cell,
		Kind:            s.kind,
		Function:        key.Function,
		Name:            key.Database,
		Request:         r.WithContext(context.WithValue(ctx, callKey{}, c)),
		Repeatable:      c.Close || c.Repeated || c.leavesNoEffect(),
		RepeatIfRefused: true,
		EndsAtFailover:  true,
		ReadOnly:        !c.MayCommit,
		LocalRead:       c.request.Replica && isPlainRead && !c.forwarded,
	}
}

// leavesNoEffect reports whether a call neither commits nor continues a session.
func (c *callHead) leavesNoEffect() bool { return !c.MayCommit && !c.Resume }

// reply is the answer to a call.
type reply struct {
	replyHead
	status int           // for a guest
	body   []byte        // a sqlapi.Response
	cause  *sqlapi.Error // of a call that did not reach SQLite
}

// encode returns the message for another node, and its length. It does not copy the body, which may be large.
func (r *reply) encode() (io.Reader, int) {
	head := encodeHead(r.replyHead)
	return io.MultiReader(bytes.NewReader(head), bytes.NewReader(r.body)), len(head) + len(r.body)
}

// localBody is the empty body of a response to a caller in this process, which takes the reply without decoding it.
type localBody struct {
	io.ReadCloser
	reply *reply
}

// respond wraps a reply for package group.
func respond(gc *group.Call, r *reply, err error) (*http.Response, error) {
	if err != nil {
		return nil, err
	}
	resp := group.Respond(gc.Request, http.StatusOK, http.Header{}, nil)
	if !callOf(gc).forwarded {
		resp.Body = localBody{http.NoBody, r}
		return resp, nil
	}
	message, length := r.encode()
	resp.Header.Set("Content-Length", strconv.Itoa(length))
	resp.Body, resp.ContentLength = io.NopCloser(message), int64(length)
	return resp, nil
}

// failure returns the reply to a call that did not reach SQLite.
func failure(e *sqlapi.Error) *reply {
	status := http.StatusServiceUnavailable
	switch e.Reason {
	case sqlapi.Invalid:
		status = http.StatusBadRequest
	case sqlapi.Forbidden:
		status = http.StatusForbidden
	case sqlapi.NotFound:
		status = http.StatusNotFound
	case sqlapi.Conflict:
		status = http.StatusConflict
	case sqlapi.Limit:
		status = http.StatusRequestEntityTooLarge
	}
	return &reply{
		replyHead: replyHead{Failed: true, Reason: e.Reason},
		status:    status,
		cause:     e,
		body:      (&sqlapi.Response{Error: e}).AppendJSON(nil),
	}
}
