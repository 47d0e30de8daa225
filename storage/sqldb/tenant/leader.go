package tenant

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// The methods of this file that take a replica run on the leader of that cell.

// Database returns the name under which package pagedb has the database.
func (a *Address) Database() (string, error) {
	ref, err := a.ref("")
	return store.ObjectDatabase(ref.Namespace, ref.ID), err
}

func (a *Address) ref(function string) (objectdb.Ref, error) {
	id, err := objectdb.ParseID(a.ID)
	if _, isTenants := perigee.TenantsOfNamespace(a.Namespace); err != nil || !isTenants {
		return objectdb.Ref{}, group.Errorf(http.StatusBadRequest, "the call names no database of a tenant")
	}
	return objectdb.Ref{Function: function, Namespace: a.Namespace, ID: id}, nil
}

// Admit returns the pagedb.Options.Epoch for a database that a cell owns. It waits for a move that is being decided. A file that
// only reads needs no epoch. Every caller must set pagedb.Options.MustExist, unless Address.Creates is set, and pass any error to Explain.
func (s *Service) Admit(ctx context.Context, g *replica.Group, a *Address) (epoch uint64, err error) {
	ref, err := a.ref(group.KeyOf(g).Function)
	if err != nil {
		return 0, err
	}
	return s.cfg.Objects.AwaitEpoch(ctx, g, ref)
}

// Explain returns the Redirect for an error of Admit or of the file. It returns nil if the error has another cause than the
// database's place.
func (s *Service) Explain(g *replica.Group, a *Address, err error) *Redirect {
	if errors.Is(err, objectdb.ErrMoved) {
		ref, _ := a.ref(group.KeyOf(g).Function) // the file was opened with it
		var owned objectdb.Ownership
		if owned, err = s.cfg.Objects.Owns(g, ref); err == nil { // if it is stored, it has left and returned
			return &Redirect{Cell: a.Cell, Absent: !owned.Stored && a.Creates == "", Cause: "the database has moved, or was erased"}
		}
	}

	if elsewhere, ok := errors.AsType[*objectdb.ElsewhereError](err); ok {
		return &Redirect{Cell: elsewhere.Cell, Cause: err.Error()}
	}
	status, _ := errors.AsType[*group.StatusError](err)
	lacksDirectory := status != nil && status.Status == http.StatusNotFound // this node's View is behind
	if errors.Is(err, objectdb.ErrMoving) || lacksDirectory {
		return &Redirect{Cell: a.Cell, Cause: err.Error()}
	}
	return nil
}

// Count records that a cell has served a call of a guest, so that the database follows its users. from is a result of
// locality.Service.Origin.
func (s *Service) Count(g *replica.Group, a *Address, from perigee.Region) {
	key := group.KeyOf(g)
	if ref, err := a.ref(key.Function); err == nil {
		meter := s.cfg.Locality.Meter(key, ref)
		meter.CountCall(from, "")
		meter.Release()
	}
}

// NoteReplaced is objectdb.Service.NoteReplaced for an address.
func (s *Service) NoteReplaced(g *replica.Group, a *Address) {
	if ref, err := a.ref(group.KeyOf(g).Function); err == nil {
		s.cfg.Objects.NoteReplaced(g, ref)
	}
}

// The operations on a whole database. All are safe to repeat.
const (
	operationFind  = "find"
	operationPlace = "place"
	operationErase = "erase"
)

const maxOperationBytes = 4 << 10

// operation is the body of a call. The response is a Redirect, or null.
type operation struct {
	Address *Address `json:"address"`

	// These are for operationPlace.
	Reason string         `json:"reason,omitempty"`
	Origin perigee.Region `json:"origin,omitempty"`
}

// send makes one attempt at an operation, as Route expects.
func (s *Service) send(ctx context.Context, p Place, name string, op operation) error {
	op.Address = p.Address()
	text, _ := json.Marshal(op) // strings and numbers can be encoded
	body, err := group.SuccessfulBody(s.cfg.Groups.Route(s.newCall(ctx, p.Cell, name, text)))
	if err != nil {
		return err
	}
	defer body.Close()

	var redirect *Redirect
	if err := json.NewDecoder(body).Decode(&redirect); err != nil || redirect == nil {
		return err
	}
	return redirect
}

func (s *Service) newCall(ctx context.Context, key group.Key, name string, body []byte) *group.Call {
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/", bytes.NewReader(body)) // the URL is valid
	return &group.Call{
		Kind:       s.kind,
		Function:   key.Function,
		Cell:       key.Cell,
		Name:       name,
		Request:    r,
		Repeatable: true,
		ReadOnly:   name == operationFind,
	}
}

// receive implements group.Kind.Decode.
func (s *Service) receive(function, name string, r *http.Request) (*group.Call, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxOperationBytes))
	return s.newCall(r.Context(), group.Main(function), name, body), err
}

// serve implements group.Kind.Serve.
func (s *Service) serve(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	var op operation
	body, _ := call.Request.GetBody() // it is in memory
	if err := json.NewDecoder(body).Decode(&op); err != nil || op.Address == nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid operation on the database of a tenant")
	}

	err := s.run(ctx, g, call.Name, op)
	redirect := s.Explain(g, op.Address, err)
	if err != nil && redirect == nil {
		return nil, err
	}
	return group.RespondJSON(call.Request, redirect)
}

func (s *Service) run(ctx context.Context, g *replica.Group, name string, op operation) error {
	key := group.KeyOf(g)
	ref, err := op.Address.ref(key.Function)
	if err != nil {
		return err
	}

	switch name {
	case operationFind:
		owned, err := s.cfg.Objects.AwaitOwns(ctx, g, ref)
		if err == nil && !owned.Stored {
			return objectdb.ErrMoved
		}
		return err
	case operationPlace:
		return s.claim(ctx, g, ref, op)
	case operationErase:
		return s.cfg.Objects.DeleteOwned(ctx, g, ref)
	}
	return group.Errorf(http.StatusBadRequest, "the leader of %s does not know the operation %.40q: upgrade that node", key, name)
}

// claim brings a new database to a cell, unless another one has it.
func (s *Service) claim(ctx context.Context, g *replica.Group, ref objectdb.Ref, op operation) error {
	key := group.KeyOf(g)
	cell, err := s.cfg.Objects.Place(ctx, g, ref, s.cfg.Locality.PlacementIn(key, objectdb.Placement{Reason: op.Reason}))
	if err != nil {
		return err
	}
	if cell != key.Cell {
		return &objectdb.ElsewhereError{Cell: cell, Known: true}
	}

	// If the cell near its creator was not ready in time, the database moves there soon.
	meter := s.cfg.Locality.Meter(key, ref)
	defer meter.Release()
	meter.MarkNew()
	meter.CountCall(op.Origin, "")
	return nil
}
