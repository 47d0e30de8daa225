package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker/commands"
)

// Commands starts one-off commands and relays their output.
type Commands struct {
	*Member

	Runner  *commands.Runner
	Changes *history.Recorder
	Cluster perigee.ClusterID
}

// handlePeers registers the routes for other nodes. They forward a command.Call to POST /commands, and announce
// their own commands.
func (api *Commands) handlePeers(mux *http.ServeMux) {
	commands.Announce.Handle(mux, api.recordAnnouncement)
	mux.Handle("POST /commands", peercall.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		peer, _ := peercall.PeerOf(r)
		var s command.Status
		call, request, err := readCommandCall(w, r)
		if err == nil {
			s, err = api.answerCommandCall(r.Context(), call, request, peer)
		}
		peercall.Respond(w, s, err)
	}))
}

func readCommandCall(w http.ResponseWriter, r *http.Request) (call command.Call, request *command.Request, err error) {
	body := io.LimitReader(peercall.PacedReader(w, r, time.Now().Add(peercall.StallTime)), command.MaxCallBytes)
	if err := json.NewDecoder(body).Decode(&call); err != nil {
		return call, nil, fmt.Errorf("read the command: %w", err)
	}
	request, err = call.Open()
	return call, request, err
}

// serveCommand handles POST /v1/functions/{function}/commands.
func (api *Commands) serveCommand(w http.ResponseWriter, r *http.Request) {
	call, request, err := readCommandCall(w, r)
	switch {
	case err != nil:
	case request.Function != r.PathValue("function"):
		err = fmt.Errorf("the command was signed for the function %s", request.Function)
	case api.View().Observed.Nodes[request.Node] == nil:
		err = fmt.Errorf("there is no node %q: `perigee node ls` lists them", request.Node)
	}
	if err != nil {
		WriteError(w, http.StatusBadRequest, err)
		return
	}
	if err := api.Access.CheckResidency(request.Function); err != nil && (len(request.Args) > 0 || request.Input != nil) {
		WriteError(w, http.StatusForbidden, err)
		return
	}
	var s command.Status
	if request.Node == api.ID() {
		s, err = api.answerCommandCall(r.Context(), call, request, api.Claims())
	} else {
		body, _ := json.Marshal(call) // it was decoded from JSON
		if s, err = commands.CallPeer(r.Context(), api.Control(request.Node), "/commands", body); err != nil && !errors.As(err, new(command.Refusal)) {
			WriteError(w, http.StatusBadGateway, fmt.Errorf("%s does not respond: %w", request.Node, err))
			return
		}
	}
	if err != nil {
		WriteError(w, http.StatusConflict, err)
		return
	}
	api.Changes.RecordCommand(s.Info) // the announcement may arrive after the reply
	peercall.WriteJSON(w, http.StatusOK, s)
}

// answerCommandCall answers a call for a command on this node. via is the node to which the user is connected.
func (api *Commands) answerCommandCall(ctx context.Context, call command.Call, r *command.Request, via perigee.NodeClaims) (s command.Status, err error) {
	key := record.KeyIDOf(call.Key)
	if r.Cluster != api.Cluster || r.Node != api.ID() {
		return s, errors.New("the command was signed for another cluster or node")
	}
	if !api.Access.AwaitKey(ctx, key) {
		return s, access.UnknownKeyError(key)
	}
	if err := api.Access.ForKey(key)(r.Function); err != nil {
		return s, err
	}
	if r.Input != nil {
		return api.Runner.Feed(ctx, r.Function, r.ID, key, *r.Input)
	}
	if _, known := api.Runner.Lookup(r.Function, r.ID); !known && call.Start && !call.Stop && len(r.Args) > 0 {
		if err := api.startCommand(r, key); err != nil {
			return s, err
		}
	}
	return api.Runner.Poll(ctx, r.Function, r.ID, call.Cursor, commands.MayRead(api.View().Desired, r.Function, via))
}

func (api *Commands) startCommand(r *command.Request, key perigee.KeyID) error {
	fn := api.View().Desired.Functions[r.Function]
	rev, _, ok := api.Gossip.RevisionByID(r.Function, r.Revision)
	if fn == nil || !ok {
		return fmt.Errorf("revision %.20s of %s is not known on %s: see `perigee show %[2]s`", r.Revision, r.Function, api.ID())
	}
	if err := commands.CheckPlacement(api.View().Desired, fn.Name, api.Claims()); err != nil {
		return err
	}
	caller, _ := api.Gossip.Person(key)
	if rev.Manifest.Container != nil && caller.Role != record.TokenOperator && !caller.Scope.Containers {
		return fmt.Errorf("key %s may not run commands in containers: ask an operator for a token created with --containers", key)
	}
	if rev.Manifest.Container == nil && (r.Stdin || r.Entrypoint != nil) {
		return errors.New("--interactive and --entrypoint apply only to containers: pass the data as an argument, or through a store")
	}
	program := slices.DeleteFunc(slices.Clone(r.Entrypoint), func(word string) bool { return word == "" })
	return api.Runner.Start(commands.Job{
		Info: command.Info{
			ID:       r.ID,
			Node:     api.ID(),
			Function: fn.Name,
			Revision: rev.ID,
			Key:      key,
			Summary:  command.Summary(slices.Concat(program, r.Args)),
		},
		Entrypoint:  r.Entrypoint,
		TakesInput:  r.Stdin,
		Revision:    rev,
		Residency:   fn.Policy().Residency,
		Commands:    [][]string{r.Args},
		Timeout:     r.Timeout,
		Signed:      r.Time,
		StartWindow: command.StartWindow,
	})
}

func (api *Commands) recordAnnouncement(_ context.Context, _ perigee.NodeClaims, c command.Info) (_ peercall.None, err error) {
	for _, label := range []string{c.ID, c.Function, string(c.Node), string(c.Revision), string(c.Key)} {
		err = errors.Join(err, perigee.CheckLabel(label))
	}
	if err == nil {
		api.Changes.RecordCommand(c)
	}
	return peercall.None{}, err
}
