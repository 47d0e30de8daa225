package adminapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/ops/access"
	"github.com/perigee-edge/perigee/internal/ops/objectapi"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
)

// maxWorkflowCommandBytes leaves room around the largest payload, which the instance enforces.
const maxWorkflowCommandBytes = 2 << 20

// workflowCommands has the action that the history records for each command. Like the writes of clients, most get none.
var workflowCommands = map[string]admin.Action{
	"create":    "",
	"event":     "",
	"pause":     "",
	"resume":    "",
	"terminate": admin.ActionWorkflowTerminate,
	"restart":   admin.ActionWorkflowRestart,
}

// workflowRoute is objectRoute for the routes below /v1/workflows. It checks that the live revision implements the Workflow, and
// that this node is within its jurisdiction.
func (api *Objects) workflowRoute(serve func(objectRequest) (any, error)) http.HandlerFunc {
	return api.objectRoute(func(o objectRequest) (any, error) {
		name := o.PathValue("workflow")
		w, ok := o.live.Workflows[name]
		if !ok {
			return nil, group.Errorf(http.StatusNotFound, "the live revision of %s has no Workflow %.80q: `perigee workflow ls %[1]s` lists them", o.function, name)
		}
		if w.Function != "" {
			return nil, group.Errorf(http.StatusConflict, "the Workflow %s belongs to %s: name that function instead", name, w.Function)
		}

		j, err := objectid.ParseJurisdiction(w.Jurisdiction)
		if err := cmp.Or(err, api.Store.CheckJurisdiction(j)); err != nil {
			return nil, err
		}
		return serve(o)
	})
}

func (api *Objects) countWorkflowInstances(o objectRequest) (any, error) {
	return api.callWorkflow(o, "", map[string]any{"op": "count"})
}

func (api *Objects) resumeUnlistedInstances(o objectRequest) (any, error) {
	return api.callWorkflow(o, "", map[string]any{"op": "resumeRestored"})
}

func (api *Objects) listWorkflowInstances(o objectRequest) (any, error) {
	limit, err := o.limit()
	if err != nil {
		return nil, err
	}
	request := map[string]any{"op": "list", "limit": limit}
	if after := o.URL.Query().Get("after"); after != "" {
		request["after"] = after
	}
	if status := o.URL.Query().Get("status"); status != "" {
		i := slices.IndexFunc(admin.WorkflowStatuses, func(known string) bool { return strings.EqualFold(known, status) })
		if i < 0 {
			return nil, group.Errorf(http.StatusBadRequest, "unknown status %.40q: use one of %s", status, strings.Join(admin.WorkflowStatuses, ", "))
		}
		request["status"] = admin.WorkflowStatuses[i]
	}
	return api.callWorkflow(o, "", request)
}

func (api *Objects) showWorkflowInstance(o objectRequest) (any, error) {
	offset, err := strconv.Atoi(cmp.Or(o.URL.Query().Get("offset"), "0"))
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid parameter offset: expected a number of steps")
	}
	return api.callInstance(o, map[string]any{"op": "show", "offset": offset, "limit": objectapi.MaxPage})
}

func (api *Objects) controlWorkflowInstance(o objectRequest) (any, error) {
	var request struct {
		Op string `json:"op"`
		admin.WorkflowCommand
	}
	request.Op = o.PathValue("command")
	action, known := workflowCommands[request.Op]
	if !known {
		return nil, group.Errorf(http.StatusNotFound, "unknown command %.40q: use create, event, pause, resume, terminate or restart", request.Op)
	}

	body := json.NewDecoder(http.MaxBytesReader(nil, o.Body, maxWorkflowCommandBytes))
	body.DisallowUnknownFields()
	if err := body.Decode(&request.WorkflowCommand); err != nil && err != io.EOF {
		return nil, group.Errorf(http.StatusBadRequest, "invalid arguments: %v: expected a JSON object with at most 1 MiB of data", err)
	}

	result, err := api.callInstance(o, request)
	if err == nil && action != "" { // the history reaches all nodes, so it names no instance
		api.Changes.RecordStateCommand(access.CallerKey(o.Request), admin.Change{Action: action, Function: o.function, Target: o.PathValue("workflow")})
	}
	return result, err
}

// callInstance calls the instance in the parameter id.
func (api *Objects) callInstance(o objectRequest, request any) (json.RawMessage, error) {
	id := o.URL.Query().Get("id")
	if id == "" {
		return nil, group.Errorf(http.StatusBadRequest, "the parameter id is missing: give the ID of an instance")
	}
	return api.callWorkflow(o, id, request)
}

// callWorkflow calls an instance, or the Workflow's index if the ID is "".
func (api *Objects) callWorkflow(o objectRequest, id string, request any) (json.RawMessage, error) {
	name := o.PathValue("workflow")
	result, err := api.Service.CallWorkflow(o.Context(), o.live, name, id, request)
	if err == nil {
		return result, nil
	}
	refusal, ok := errors.AsType[*object.WorkflowError](err)
	if !ok {
		return nil, group.Errorf(http.StatusServiceUnavailable, "%v", err)
	}

	// The messages are Cloudflare's, which programs match on. They name no next step.
	switch instance := o.function + " " + name + " " + id; refusal.Code {
	case "instance.not_found":
		return nil, group.Errorf(http.StatusNotFound, "the Workflow %s has no instance %.100q: `perigee workflow ls %s %[1]s` lists them", name, id, o.function)
	case "instance.invalid_id":
		return nil, group.Errorf(http.StatusBadRequest, "invalid ID %.100q: use up to 100 letters, digits, hyphens and underscores", id)
	case "instance.already_exists":
		return nil, group.Errorf(http.StatusConflict, "the instance %s already exists: choose another ID, or run it again with `perigee workflow restart %s`", id, instance)
	case "instance.cannot_terminate", "instance.not_running":
		return nil, group.Errorf(http.StatusConflict, "the instance %s has already finished: see `perigee workflow show %s`", id, instance)
	case "instance.cannot_restart":
		return nil, group.Errorf(http.StatusConflict, "the instance %s has no step with that name, type and count: `perigee workflow show %s` lists them", id, instance)
	}
	return nil, group.Errorf(http.StatusBadRequest, "%s", refusal.Message)
}
