package objectdb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// The requests of package objectmove travel as POST /objectmove/CELL/VERB. The parts of a copy take the bulk link instead, as
// POST /objectcopy/CELL, so that they do not delay Raft messages.
const (
	copyPath = "/objectcopy/"
	// callRegistry asks cell 0 for the committed list of cells, because a View may lack the newest.
	callRegistry = "registry"
)

func (s *Service) registerMoves() {
	s.moves = &group.Kind{
		PeerPath:    "/objectmove",
		ProcessPath: "/objectmove",
		InCells:     true,
		Decode: func(function, verb string, r *http.Request) (*group.Call, error) {
			return s.receiveMove(group.Main(function), verb, r)
		},
		Serve:    s.serveMove,
		Routes:   map[string]group.PeerHandler{"POST " + copyPath + "{function}": s.groups.FromAllowedNode(s.serveCopy)},
		Upkeep:   s.startUpkeep,
		Warnings: s.moveWarnings,
	}
	s.groups.Register(s.moves)
}

func (s *Service) receiveMove(key group.Key, verb string, r *http.Request) (*group.Call, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, store.MaxCommandBytes))
	return s.newMoveCall(r.Context(), key, verb, body), err
}

func (s *Service) newMoveCall(ctx context.Context, key group.Key, verb string, body []byte) *group.Call {
	c := newRepeatableCall(ctx, s.moves, key, verb, body)
	c.ReadOnly = verb != string(objectmove.Commit)
	return c
}

func (s *Service) serveCopy(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	call, err := s.receiveMove(group.KeyIn(r), string(objectmove.Commit), r)
	if err != nil {
		return nil, err
	}
	return s.groups.ServeForwarded(call)
}

// serveMove implements group.Kind.Serve.
func (s *Service) serveMove(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	if call.Name == callRegistry {
		return serveRegistry(ctx, g, call.Request)
	}
	body, _ := call.Request.GetBody() // it is in memory
	response, err := s.answer(ctx, g, body)
	if errors.Is(err, ErrMoving) {
		err = group.Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	if err != nil {
		return nil, err
	}
	return group.Respond(call.Request, http.StatusOK, http.Header{}, response), nil
}

// answer serves an encoded objectmove.Request.
func (s *Service) answer(ctx context.Context, g *replica.Group, body io.Reader) ([]byte, error) {
	request, err := objectmove.Decode[objectmove.Request](body)
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "%v", err)
	}
	t, err := s.termOf(g)
	if err == nil && request.Op.Kind == store.OpSeal {
		err = rules{t}.checkDurability()
	}
	if err != nil {
		return nil, err
	}
	resp, err := t.cell.Serve(ctx, request)
	if err != nil {
		return nil, err
	}
	return objectmove.Encode(resp), nil
}

func serveRegistry(ctx context.Context, g *replica.Group, r *http.Request) (*http.Response, error) {
	if err := g.Barrier(ctx); err != nil {
		return nil, err
	}
	var registry *perigee.CellRegistry
	if err := g.View(func(tx *store.Tx) error { registry = tx.Settings().Cells; return nil }); err != nil {
		return nil, err
	}
	return group.RespondJSON(r, registry)
}

func (s *Service) peersOf(key group.Key) objectmove.Peers {
	if s.cfg.Peers != nil {
		return s.cfg.Peers(key)
	}
	return peers{s, key}
}

// peers implements objectmove.Peers after Register.
type peers struct {
	*Service
	self group.Key
}

var errNotRegistered = errors.New("the storage of objects is configured without peers")

func (p peers) call(ctx context.Context, cell uint16, verb string, body []byte) ([]byte, error) {
	if p.groups == nil {
		return nil, errNotRegistered
	}
	response, err := group.SuccessfulBody(p.groups.Route(p.newMoveCall(ctx, group.Key{Function: p.self.Function, Cell: cell}, verb, body)))
	if err != nil {
		return nil, err
	}
	defer response.Close()
	return io.ReadAll(io.LimitReader(response, store.MaxCommandBytes))
}

func (p peers) Send(ctx context.Context, to uint16, r *objectmove.Request) (_ *objectmove.Response, err error) {
	key, body := group.Key{Function: p.self.Function, Cell: to}, objectmove.Encode(r)
	if r.Op.Kind == store.OpSeal && p.groups != nil { // first calls wait for this claim, so the directory follows it
		ctx = p.groups.AsTraffic(ctx, key.Function)
	}
	route := func() ([]byte, error) { return p.call(ctx, to, string(r.Verb), body) }
	var response []byte
	if r.Op.Kind == store.OpCopyPart {
		response, err = p.groups.FetchCell(ctx, key, copyPath+key.String(), body, route)
	} else {
		response, err = route()
	}
	if err != nil {
		return nil, err
	}
	return objectmove.Decode[objectmove.Response](bytes.NewReader(response))
}

// Members returns the cells that have the same directory, beginning with it. So no ID leaves its jurisdiction.
func (p peers) Members(ctx context.Context) ([]uint16, error) {
	var registry *perigee.CellRegistry
	response, err := p.call(ctx, 0, callRegistry, nil)
	if err == nil {
		err = json.Unmarshal(response, &registry)
	}
	if err != nil {
		return nil, fmt.Errorf("list the cells: %w", err)
	}
	directory, _ := registry.Directory(byte(p.self.Jurisdiction()))
	members := []uint16{directory}
	for _, c := range registry.Ready() {
		if other, _ := registry.Directory(c.Jurisdiction()); other == directory && c.Number != directory {
			members = append(members, c.Number)
		}
	}
	return members, nil
}
