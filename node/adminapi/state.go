package adminapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// valueUploadTimeout limits the upload of one value.
const valueUploadTimeout = 5 * time.Minute

// State serves buckets, and describes, moves and promotes the replicas of a function's storage.
type State struct {
	*Member

	Groups  *group.Service
	State   *kv.Service
	Changes *history.Recorder
	Reports *monitor.States
	SQL     *SQL
}

// serveState lists the buckets on all nodes, and describes how each function's state is replicated.
func (api *State) serveState(r *http.Request) (any, error) {
	function, checkAccess := r.URL.Query().Get("function"), api.Access.ForRequest(r)
	out := admin.State{
		Buckets:   []perigee.KeptStore{},
		Primaries: map[string]admin.StatePrimary{},
		Cells:     map[string]admin.StateCell{},
		Missing:   map[perigee.NodeID]string{},
	}
	surveyed := make(chan *diagnosis.StateSurvey, 1) // in parallel, so that an unresponsive node costs only one timeout
	go func() { surveyed <- api.Reports.Survey(r.Context(), function) }()
	query := url.Values{"kinds": {"all"}, "function": {function}}
	for a := range keptMethod.CallAll(r.Context(), api.caller(), api.Gossip.Members(), query, api.localKept) {
		if a.From.State == perigee.NodeLeft {
			out.Missing[a.From.ID] = "the node has stopped"
		} else if a.Err != nil {
			out.Missing[a.From.ID] = a.Err.Error()
		}
		for _, k := range a.Reply {
			switch {
			case checkAccess(k.Function) != nil:
			case k.Kind == "":
				out.Buckets = append(out.Buckets, k)
			case k.Kind == perigee.KindSQL:
				out.Databases = append(out.Databases, k)
			case k.Kind == perigee.KindBlob:
				out.Blobs = append(out.Blobs, k)
			case k.Kind == perigee.KindObjects:
				out.Objects = append(out.Objects, k)
			}
		}
	}
	survey := <-surveyed
	out.Deleted = group.Main(function).IsGone(survey.View) && checkAccess(function) == nil
	for _, key := range survey.Groups(function) {
		// The empty group of an ended preview stays for a week after an upgrade, and must not prevent the removal of a node.
		_, ended := survey.View.Desired.EndedPreviews[key.Function]
		if !(ended && function == "") && checkAccess(key.Function) == nil {
			addGroup(&out, survey, key)
		}
	}
	for name, fn := range survey.View.Desired.Functions {
		if len(fn.Live.Manifest.State) > 0 && (function == "" || function == name) && checkAccess(name) == nil {
			list, err := api.State.KeptInNATS(&fn.Live.Manifest)
			out.Buckets = append(out.Buckets, list...)
			if err != nil {
				out.NATS = err.Error()
			}
		}
	}
	markCatalogs(survey.View, &out)
	for _, list := range [][]perigee.KeptStore{out.Buckets, out.Databases, out.Blobs, out.Objects} {
		slices.SortFunc(list, func(a, b perigee.KeptStore) int {
			return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Cell, b.Cell), -cmp.Compare(a.Number, b.Number), cmp.Compare(a.Role, b.Role)*-1, cmp.Compare(a.Node, b.Node))
		})
	}
	return out, nil
}

func addGroup(out *admin.State, survey *diagnosis.StateSurvey, key group.Key) {
	name := key.String()
	h := survey.Primary(name)
	for _, p := range slices.Concat(survey.ForkProblems(name), survey.FullProblems(name)) {
		h.Warnings = append(h.Warnings, p.Message)
	}
	if key.Cell == 0 {
		h.RetiredCells = group.RetiredCells(survey.View, name)
		out.Primaries[name] = h
		return
	}
	cell, _ := group.FindCell(survey.View, key)
	out.Cells[name] = admin.StateCell{
		StatePrimary: h,
		Function:     key.Function,
		Cell:         key.Cell,
		Anchor:       cell.Anchor,
		Jurisdiction: cell.Jurisdiction.String(),
		Directory:    cell.Directory,
	}
}

// keptMethod lists the stores on a node. Package kv serves it.
var keptMethod = peercall.Method[url.Values, []perigee.KeptStore]{Route: "GET /state/kept", ShortForSuspects: true}

func (api *State) localKept(_ context.Context, _ perigee.NodeClaims, q url.Values) ([]perigee.KeptStore, error) {
	return api.State.KeptOfAllKinds(q.Get("function"))
}

// serveStateReplication asks only the primary, so that a deploy can poll it cheaply.
func (api *State) serveStateReplication(r *http.Request) (any, error) {
	function := r.PathValue("function")
	ctx, cancel := context.WithTimeout(r.Context(), peercall.AskTime)
	defer cancel()
	return api.Groups.Replication(ctx, group.KeyNamed(function))
}

// serveBucket performs a bucket request as if the function had made it. The request URI is in the query string.
func (api *State) serveBucket(w http.ResponseWriter, r *http.Request) {
	function := r.PathValue("function")
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		WriteError(w, http.StatusBadRequest, err)
		return
	}
	in := r.WithContext(r.Context())
	in.URL, in.Body = u, io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(valueUploadTimeout)))
	resp, _ := api.State.Do(function, r.PathValue("bucket"), in) // the response describes any error
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(peercall.PacedWriter(w), resp.Body) // the client detects a truncated body
}

// serveStateMove asks the primary of a function's state to move it to another node.
func (api *State) serveStateMove(r *http.Request) (any, error) {
	function, to := r.PathValue("function"), perigee.NodeID(r.URL.Query().Get("to"))
	h, err := api.statePrimary(function)
	if h == nil {
		return nil, err
	}
	if err := api.Groups.Move(r.Context(), group.KeyNamed(function), to); err != nil {
		return nil, err
	}
	api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{
		Action:   admin.ActionStateMove,
		Function: function,
		Target:   string(to),
	})
	return struct{}{}, nil
}

// statePrimary is like kv.Primary, but its error distinguishes an unknown function from a function without state.
func (api *State) statePrimary(function string) (*perigee.Primary, error) {
	v := api.View()
	h, err := group.KeyNamed(function).Primary(v)
	if h == nil && v.Desired.Functions[group.KeyNamed(function).Function] == nil && !group.AwaitsRestore(v, function) {
		return nil, fmt.Errorf("no such function: %s: `perigee ls` lists all functions", function)
	}
	return h, err
}

// relayStateCommand runs a command such as a promotion on another node. If that node refuses, the error is its message alone.
func (api *State) relayStateCommand(ctx context.Context, id perigee.NodeID, path string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := api.Control(id).RoundTrip(r)
	if err != nil {
		return fmt.Errorf("node %s is unreachable: see `perigee status` for the next step: %w", id, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // the status is the fallback
	return errors.New(cmp.Or(strings.TrimSpace(string(text)), resp.Status))
}

// serveStateAuto lets the primary of a function's state follow its traffic.
func (api *State) serveStateAuto(r *http.Request) (any, error) {
	function := r.PathValue("function")
	if h, err := api.statePrimary(function); h == nil {
		return nil, err
	}
	if err := api.Groups.Automate(r.Context(), group.KeyNamed(function)); err != nil {
		return nil, err
	}
	api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{Action: admin.ActionStateAuto, Function: function})
	return struct{}{}, nil
}

// serveStateDrop deletes a store that is no longer declared.
func (api *State) serveStateDrop(r *http.Request) (any, error) {
	function, query := r.PathValue("function"), r.URL.Query()
	if h, err := api.statePrimary(function); h == nil {
		return nil, err
	}
	if query.Get("kind") == perigee.KindSQL {
		if err := api.SQL.dropTenants(r.Context(), tenant.Set{Function: function, Database: query.Get("name")}); err != nil {
			return nil, err
		}
	}
	dropped, err := api.State.Drop(r.Context(), function, query.Get("kind"), query.Get("name"))
	if err != nil {
		return nil, err
	}
	api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{
		Action:   admin.ActionStoreDrop,
		Function: function,
		Target:   dropped,
	})
	return struct{}{}, nil
}

// markCatalogs sets KeptStore.Many. A catalog that is no longer declared is known by the namespace of its tenants.
func markCatalogs(v *perigee.View, s *admin.State) {
	for i, k := range s.Databases {
		namespace := perigee.TenantNamespace(k.Bucket)
		if fn := v.Desired.Functions[k.Function]; fn != nil {
			if d, declared := manifest.FindStored(fn.Live.Manifest.SQL, k.Bucket); declared {
				s.Databases[i].Many = d.Many
				continue
			}
		}
		s.Databases[i].Many = slices.ContainsFunc(s.Objects, func(n perigee.KeptStore) bool { return n.Function == k.Function && n.Bucket == namespace })
	}
}
