package objectmove

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// requestTimeout bounds one request to another cell, which may have to wait for an election.
const requestTimeout = 30 * time.Second

// Verb says what a Request asks for.
type Verb string

// The verbs. Their values are sent between nodes.
const (
	Commit    Verb = "commit"    // apply Op
	Locate    Verb = "locate"    // say whether the cell owns Object
	Describe  Verb = "describe"  // return the cell's state
	List      Verb = "list"      // return the rows of Namespace that follow the ID After
	Reconcile Verb = "reconcile" // check in the background whether the cells need a reconciliation
)

// Request is a message to the leader of a cell. It travels as CBOR.
type Request struct {
	Verb      Verb            `cbor:"1,keyasint"`
	Op        store.Op        `cbor:"2,keyasint,omitzero"`
	Object    string          `cbor:"3,keyasint,omitempty"`
	Namespace string          `cbor:"4,keyasint,omitempty"`
	After     *store.ObjectID `cbor:"5,keyasint,omitempty"`
	Partners  bool            `cbor:"6,keyasint,omitempty"` // Describe also returns Response.Partners
}

// Response answers a Request.
type Response struct {
	State store.Ownership `cbor:"1,keyasint"`
	// Rows answers List. After OpSeal and OpRefuse, it has the row of each object.
	Rows []store.Owner `cbor:"2,keyasint,omitempty"`

	// These answer Commit.
	Failure store.Failure `cbor:"3,keyasint,omitempty"`
	Number  uint64        `cbor:"4,keyasint,omitempty"`
	Index   uint64        `cbor:"5,keyasint,omitempty"` // the command is in the log up to this index

	// One of these answers Locate.
	Owned     *Ownership      `cbor:"6,keyasint,omitempty"`
	Elsewhere *ElsewhereError `cbor:"7,keyasint,omitempty"`

	// These answer Describe.
	Namespaces []string `cbor:"8,keyasint,omitempty"`
	BackedUp   uint64   `cbor:"9,keyasint,omitempty"`  // see Config.BackedUp
	Lagging    bool     `cbor:"10,keyasint,omitempty"` // a replica of the cell is down or behind
	Partners   []uint16 `cbor:"11,keyasint,omitempty"` // the cells that its unfinished moves involve
}

// Err returns why a command changed nothing, or nil.
func (r *Response) Err() error {
	if r.Failure == store.Succeeded {
		return nil
	}
	return refusal(r.Failure)
}

// decoder accepts any bytes in the names of objects.
var decoder, _ = cbor.DecOptions{UTF8: cbor.UTF8DecodeInvalid}.DecMode() // the options are valid

// Encode returns a message in the form in which it travels.
func Encode[M Request | Response](m *M) []byte {
	data, _ := cbor.Marshal(m) // all fields can be encoded
	return data
}

// Decode reads the result of Encode.
func Decode[M Request | Response](r io.Reader) (*M, error) {
	m := new(M)
	if err := decoder.NewDecoder(io.LimitReader(r, store.MaxCommandBytes)).Decode(m); err != nil {
		return nil, fmt.Errorf("decode message about objects: %w", err)
	}
	return m, nil
}

// Serve answers a request.
func (c *Cell) Serve(ctx context.Context, r *Request) (*Response, error) {
	state, err := c.state()
	if err == nil && r.Verb != Commit {
		err = c.cfg.Group.Barrier(ctx)
	}
	if err != nil {
		return nil, err
	}
	resp := &Response{}
	switch r.Verb {
	case Commit:
		err = c.serveCommit(r.Op, state, resp)
	case Locate:
		err = c.serveLocate(ctx, r.Object, resp)
	case Describe:
		err = c.describe(r, resp)
	case List:
		err = c.list(r, resp)
	case Reconcile:
		c.suspect()
	default:
		err = fmt.Errorf("the cell does not know the request %.40q: upgrade its nodes", r.Verb)
	}
	if refused, ok := errors.AsType[refusal](err); ok {
		resp.Failure, err = store.Failure(refused), nil
	}
	if err != nil {
		return nil, err
	}
	_, resp.Index = c.cfg.Group.Progress()
	resp.State, err = c.state()
	if resp.State.Closed {
		return nil, errClosed
	}
	return resp, err
}

func (c *Cell) serveCommit(op store.Op, state store.Ownership, resp *Response) (err error) {
	if op.Kind < store.OpBeginCopy || op.Kind > store.OpThaw || op.Owners == nil {
		return fmt.Errorf("%w: operation %d is not about ownership", replica.ErrInvalidCommand, op.Kind)
	}
	if op.Kind < store.OpHold && op.Owners.Generation > state.Generation {
		c.catchUp(op.Owners.Generation)
	}
	switch op.Kind {
	case store.OpSeal:
		resp.Rows, err = c.serveClaim(*op.Owners)
		return err
	case store.OpBeginCopy, store.OpReserve:
		if err := c.admit(op); err != nil {
			return err
		}
	}
	resp.Number, err = c.propose(op)
	if err == nil && op.Kind == store.OpRefuse {
		resp.Rows, err = c.rowsOf(op.Owners.Objects)
	}
	return err
}

func (c *Cell) admit(op store.Op) error {
	var size int64
	if op.Kind == store.OpBeginCopy && op.Owners.Header != nil {
		size = op.Owners.Header.Size()
	}
	for _, o := range op.Owners.Objects {
		if err := c.cfg.Rules.Admit(o.Object, size); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cell) serveLocate(ctx context.Context, object string, resp *Response) error {
	o, err := c.AwaitOwns(ctx, object)
	if errors.As(err, &resp.Elsewhere) {
		return nil
	}
	resp.Owned = &o
	return err
}

func (c *Cell) describe(r *Request, resp *Response) error {
	summary, err := c.cfg.Group.Summary()
	if err != nil {
		return err
	}
	for _, n := range summary.Namespaces {
		resp.Namespaces = append(resp.Namespaces, n.Name)
	}
	resp.BackedUp = c.cfg.BackedUp()
	resp.Lagging = slices.ContainsFunc(c.cfg.Group.Status().Members, func(m replica.Member) bool { return !m.Current })
	if !r.Partners {
		return nil
	}
	return c.cfg.Group.View(func(tx *store.Tx) error {
		routes, _ := tx.SealedRoutes()
		resp.Partners = tx.ArrivalSources()
		for _, route := range routes {
			resp.Partners = append(resp.Partners, route.Peer, route.Directory)
		}
		return nil
	})
}

func (c *Cell) list(r *Request, resp *Response) error {
	return c.cfg.Group.View(func(tx *store.Tx) error {
		if n := tx.Namespace(r.Namespace); n != nil {
			resp.Rows = take(tx.Owners(n, r.After), rowsPerList)
		}
		return nil
	})
}

// ask sends a request to a cell, which may be this one.
func (c *Cell) ask(ctx context.Context, to uint16, r *Request) (resp *Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if to == c.number {
		resp, err = c.Serve(ctx, r)
	} else {
		resp, err = c.cfg.Peers.Send(ctx, to, r)
	}
	if err == nil {
		err = resp.Err()
	}
	if err != nil {
		return resp, fmt.Errorf("cell %d: %w", to, err)
	}
	return resp, nil
}

// commitIn applies an operation in a cell, which may be this one.
func (c *Cell) commitIn(ctx context.Context, to uint16, kind store.OpKind, op store.OwnerOp) (*Response, error) {
	resp, err := c.ask(ctx, to, &Request{Verb: Commit, Op: store.Op{Kind: kind, Owners: &op}})
	if resp != nil && kind < store.OpHold && resp.State.Generation > op.Generation {
		c.catchUp(resp.State.Generation)
	}
	return resp, err
}

// catchUp handles the news that another cell is in a later generation. A cell that was created after that reconciliation
// joins it. Any other one may have been left out, and needs another.
func (c *Cell) catchUp(generation uint64) {
	state, err := c.state()
	if err != nil || !state.AllowsMoves() || state.Generation >= generation {
		return
	}
	if _, err := c.commit(store.OpJoin, store.OwnerOp{Generation: generation}); err != nil {
		c.suspect()
	}
}

// inGeneration runs the first steps of a move. It repeats them once if they made the cell catch up.
func (c *Cell) inGeneration(run func(generation uint64) error) error {
	generation, err := c.generation()
	if err != nil {
		return err
	}
	err = run(generation)
	if !errors.Is(err, errOtherGeneration) || generation != 0 {
		return err
	}
	if later, _ := c.generation(); later > generation {
		return run(later)
	}
	return err
}
