package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/command"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/ops/history"
	"github.com/perigee-edge/perigee/internal/ops/runner"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
)

// initCommands sets up one-off commands. Peers forward a command.Call to POST /commands, and announce the
// command.Info of their own commands to POST /commands/history.
func (n *Node) initCommands(mux *http.ServeMux) {
	n.commands = runner.New(runner.Config{Exec: n.execCommand, Record: n.recordCommand, Announce: n.announceCommand})
	mux.Handle("POST /commands/history", control.MembersOnly(n.serveCommandAnnouncement))
	mux.Handle("POST /commands", control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		peer, _ := control.PeerOf(r)
		var s command.Status
		call, request, err := readCommandCall(w, r)
		if err == nil {
			s, err = n.answerCommandCall(r.Context(), call, request, peer)
		}
		runner.Reply(w, s, err)
	}))
}

func readCommandCall(w http.ResponseWriter, r *http.Request) (call command.Call, request *command.Request, err error) {
	body := io.LimitReader(control.PacedReader(w, r, time.Now().Add(control.StallTime)), command.MaxCallBytes)
	if err := json.NewDecoder(body).Decode(&call); err != nil {
		return call, nil, fmt.Errorf("read the command: %w", err)
	}
	request, err = call.Open()
	return call, request, err
}

// serveCommand handles POST /v1/functions/{function}/commands.
func (n *Node) serveCommand(w http.ResponseWriter, r *http.Request) {
	call, request, err := readCommandCall(w, r)
	switch {
	case err != nil:
	case request.Function != r.PathValue("function"):
		err = fmt.Errorf("the command was signed for the function %s", request.Function)
	case n.View().Observed.Nodes[request.Node] == nil:
		err = fmt.Errorf("there is no node %q: `perigee node ls` lists them", request.Node)
	}
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, err)
		return
	}
	if err := n.checkResidency(request.Function); err != nil && len(request.Args) > 0 {
		writeJSONError(w, http.StatusForbidden, err)
		return
	}
	var s command.Status
	if request.Node == n.ID() {
		s, err = n.answerCommandCall(r.Context(), call, request, n.Claims())
	} else {
		body, _ := json.Marshal(call) // it was decoded from JSON
		if s, err = runner.CallPeer(r.Context(), n.meshLink.Control(request.Node), "/commands", body); err != nil && !errors.As(err, new(command.Refusal)) {
			writeJSONError(w, http.StatusBadGateway, fmt.Errorf("%s does not respond: %w", request.Node, err))
			return
		}
	}
	if err != nil {
		writeJSONError(w, http.StatusConflict, err)
		return
	}
	n.recordCommand(s.Info) // the announcement may arrive after the reply
	control.WriteJSON(w, http.StatusOK, s)
}

// answerCommandCall answers a call for a command on this node. via is the node to which the user is connected.
func (n *Node) answerCommandCall(ctx context.Context, call command.Call, r *command.Request, via perigee.NodeClaims) (s command.Status, err error) {
	key := record.KeyIDOf(call.Key)
	if r.Cluster != n.membership.Genesis.Cluster || r.Node != n.ID() {
		return s, errors.New("the command was signed for another cluster or node")
	}
	if !n.awaitUserKey(ctx, key) {
		return s, unknownKeyError(key)
	}
	if err := n.keyAccessCheck(key)(r.Function); err != nil {
		return s, err
	}
	if _, known := n.commands.Lookup(r.Function, r.ID); !known && call.Start && !call.Stop && len(r.Args) > 0 {
		if err := n.startCommand(r, key); err != nil {
			return s, err
		}
	}
	return n.commands.Poll(ctx, r.Function, r.ID, call.Cursor, runner.MayRead(n.View().Desired, r.Function, via))
}

func (n *Node) startCommand(r *command.Request, key perigee.KeyID) error {
	fn := n.View().Desired.Functions[r.Function]
	rev, _, ok := n.gossip.RevisionByID(r.Function, r.Revision)
	if fn == nil || !ok {
		return fmt.Errorf("revision %.20s of %s is not known on %s: see `perigee show %[2]s`", r.Revision, r.Function, n.ID())
	}
	if err := n.checkMayRunCommand(fn.Name); err != nil {
		return err
	}
	return n.commands.Start(runner.Job{
		Info:     command.Info{ID: r.ID, Node: n.ID(), Function: fn.Name, Revision: rev.ID, Key: key, Summary: command.Summary(r.Args)},
		Revision: rev, Residency: fn.Policy().Residency, Commands: [][]string{r.Args}, Timeout: r.Timeout, Signed: r.Time, StartWindow: command.StartWindow,
	})
}

// execCommand runs a command, and stops it if the function is removed or may no longer run here. A release command
// follows the placement of its deploy, which is not in effect yet.
func (n *Node) execCommand(ctx context.Context, job *runner.Job, args []string, stdout, stderr io.Writer) (int, error) {
	ctx, stop := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop(nil)
	if !job.Info.Release {
		watching.Go(func() {
			var err error
			control.Await(ctx, n.gossip, command.MaxTimeout, func() bool {
				err = n.checkMayRunCommand(job.Info.Function)
				return err != nil
			})
			stop(err)
		})
	}
	return worker.NewLocal(n.replicator, n.usage, n.budgets, nil).RunCommand(ctx, job, args, stdout, stderr)
}

func (n *Node) checkMayRunCommand(function string) error {
	d := n.View().Desired
	fn := d.Functions[function]
	if fn == nil {
		return fmt.Errorf("the function %s does not exist", function)
	}
	if rule, ok := placement.Allowed(fn.Policy(), n.Claims(), d.Regions); !ok {
		return fmt.Errorf("%s may not run %s: %s", n.ID(), function, rule)
	}
	return nil
}

// announceCommand adds a command to the histories of the other nodes. Those that miss it catch up within minutes.
func (n *Node) announceCommand(c command.Info) {
	body, _ := json.Marshal(c.Public()) // it always encodes
	_ = control.AskAll(context.Background(), n.gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) (err error) {
		if p.ID != n.ID() && feature.Supports(p, feature.Commands) {
			_, err = control.Post(ctx, n.meshLink.Control(p.ID), "/commands/history", body)
		}
		return err
	}, func(*perigee.Peer, error) {})
}

func (n *Node) serveCommandAnnouncement(w http.ResponseWriter, r *http.Request) {
	var c command.Info
	err := json.NewDecoder(io.LimitReader(r.Body, command.MaxArgBytes)).Decode(&c)
	for _, label := range []string{c.ID, c.Function, string(c.Node), string(c.Revision), string(c.Key)} {
		err = errors.Join(err, perigee.CheckLabel(label))
	}
	if err == nil {
		n.recordCommand(c)
	}
	control.Done(w, err)
}

// recordCommand adds the start of a command to the history, and its end if it has ended. The reason for a failure is left
// out, because it may quote the program, and every node stores the history.
func (n *Node) recordCommand(c command.Info) {
	add := func(action admin.Action, at time.Time, detail string) {
		n.history.Add(admin.Change{
			ID: digest.Sum(fmt.Appendf(nil, "%s\x00%s\x00%s\x00%d", action, c.Function, c.Handle(), c.Started.UnixNano())), Time: at, Action: action,
			Key: c.Key, Function: c.Function, Revision: c.Revision, Target: c.Handle(), Detail: history.Printable(detail),
		})
	}
	if c.Release {
		c.Summary = "release: " + c.Summary
	}
	add(admin.ActionCommandStart, c.Started, c.Summary)
	if c.Error != "" {
		add(admin.ActionCommandEnd, c.Ended, "it did not finish")
	} else if !c.Ended.IsZero() {
		add(admin.ActionCommandEnd, c.Ended, fmt.Sprintf("exit status %d", c.Exit))
	}
}
