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

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/workflow"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// maxWorkflowCommandBytes leaves room around the largest payload, which the instance enforces.
const maxWorkflowCommandBytes = 2 << 20

// workflowCommands has the action that the history records for each command. Like the writes of clients, some get none.
var workflowCommands = map[string]admin.Action{
	"create":    "",
	"event":     "",
	"pause":     admin.ActionWorkflowPause,
	"resume":    admin.ActionWorkflowResume,
	"terminate": admin.ActionWorkflowTerminate,
	"restart":   admin.ActionWorkflowRestart,
	"delete":    admin.ActionWorkflowDelete,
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
	return api.readIndex(o, workflow.Request{Op: "count"}, admin.WorkflowCounts{Counts: map[string]int{}})
}

func (api *Objects) resumeUnlistedInstances(o objectRequest) (any, error) {
	result, err := api.callWorkflow(o, workflow.IndexName, workflow.Request{Op: "resumeRestored"})
	if err == nil {
		api.recordWorkflowCommand(o, admin.ActionWorkflowResumeRestored)
	}
	return result, err
}

func (api *Objects) listWorkflowInstances(o objectRequest) (any, error) {
	limit, err := o.limit()
	if err != nil {
		return nil, err
	}
	request := workflow.Request{Op: "list", Limit: limit, After: o.URL.Query().Get("after")}
	if status := o.URL.Query().Get("status"); status != "" {
		i := slices.IndexFunc(admin.WorkflowStatuses, func(known string) bool { return strings.EqualFold(known, status) })
		if i < 0 {
			return nil, group.Errorf(http.StatusBadRequest, "unknown status %.40q: use one of %s", status, strings.Join(admin.WorkflowStatuses, ", "))
		}
		request.Status = admin.WorkflowStatuses[i]
	}
	return api.readIndex(o, request, admin.WorkflowPage{Instances: []admin.WorkflowSummary{}})
}

func (api *Objects) showWorkflowInstance(o objectRequest) (any, error) {
	offset, err := strconv.Atoi(cmp.Or(o.URL.Query().Get("offset"), "0"))
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid parameter offset: expected a number of steps")
	}
	id, err := o.instanceID()
	if err != nil {
		return nil, err
	}

	result, err := api.readWorkflow(o, id, workflow.Request{Op: "show", Offset: offset, Limit: admin.MaxObjectPage})
	if isNotFound(err) {
		return nil, o.errNoInstance(id)
	}
	return result, err
}

func (api *Objects) controlWorkflowInstance(o objectRequest) (any, error) {
	var request struct {
		Op string `json:"op"`
		admin.WorkflowCommand
	}
	request.Op = o.PathValue("command")
	action, known := workflowCommands[request.Op]
	if !known {
		return nil, group.Errorf(http.StatusNotFound, "unknown command %.40q: use create, event, pause, resume, terminate, restart or delete", request.Op)
	}

	body := json.NewDecoder(http.MaxBytesReader(nil, o.Body, maxWorkflowCommandBytes))
	body.DisallowUnknownFields()
	if err := body.Decode(&request.WorkflowCommand); err != nil && err != io.EOF {
		return nil, group.Errorf(http.StatusBadRequest, "invalid arguments: %v: expected a JSON object with at most 1 MiB of data", err)
	}

	id, err := o.instanceID()
	if err != nil {
		return nil, err
	}

	// The history has one entry for all the instances that a restore has paused, which may be thousands.
	if request.Op == "resume" && api.storedInstance(o, id).IsRestored() {
		action = ""
	}

	result, err := api.callWorkflow(o, id, request)
	if request.Op == "delete" && isNotFound(err) {
		// The index has no other way to forget an instance whose object was deleted directly, or is missing from a backup.
		result, err = api.unlistInstance(o, id)
	}
	if err == nil && action != "" {
		api.recordWorkflowCommand(o, action)
	}
	return result, err
}

// recordWorkflowCommand names no instance. An ID can name a person, and the history stays on all nodes after it is deleted.
func (api *Objects) recordWorkflowCommand(o objectRequest, action admin.Action) {
	api.Changes.RecordStateCommand(access.CallerKey(o.Request), admin.Change{Action: action, Function: o.function, Target: o.PathValue("workflow")})
}

// storedInstance returns the zero value after an error.
func (api *Objects) storedInstance(o objectRequest, id string) (s admin.WorkflowSummary) {
	if result, err := api.readWorkflow(o, id, workflow.Request{Op: "show", Limit: 1}); err == nil {
		_ = json.Unmarshal(result, &s)
	}
	return s
}

// unlistInstance removes an instance that does not exist from the index, and fails if that does not list it either.
func (api *Objects) unlistInstance(o objectRequest, id string) (json.RawMessage, error) {
	name := o.PathValue("workflow")
	summary, err := workflow.Ask(o.Context(), api.Store, o.live, name, workflow.IndexName, workflow.Request{Op: "find", ID: id})
	if isNotFound(err) || errors.Is(err, objectdb.ErrNoReports) {
		return nil, o.errNoInstance(id)
	}
	if err != nil {
		return nil, err
	}
	return summary, api.Service.UnlistInstance(o.Context(), o.live, name, id)
}

// instanceID returns the parameter id.
func (o objectRequest) instanceID() (string, error) {
	switch id := o.URL.Query().Get("id"); id {
	case "":
		return "", group.Errorf(http.StatusBadRequest, "the parameter id is missing: give the ID of an instance")
	case workflow.IndexName:
		return "", errInvalidInstanceID(id)
	default:
		return id, nil
	}
}

func errInvalidInstanceID(id string) error {
	return group.Errorf(http.StatusBadRequest, "invalid ID %.100q: use up to 100 letters, digits, hyphens and underscores, with no hyphen first, "+
		"and none of the reserved IDs batch, terminate, terminateAll and cf_ with 64 hexadecimal digits", id)
}

func (o objectRequest) errNoInstance(id string) error {
	return group.Errorf(http.StatusNotFound, "the Workflow %s has no instance %.100q: `perigee workflow ls %s %[1]s` lists them", o.PathValue("workflow"), id, o.function)
}

// readIndex returns empty until the first instance has created the index.
func (api *Objects) readIndex(o objectRequest, request workflow.Request, empty any) (any, error) {
	result, err := api.readWorkflow(o, workflow.IndexName, request)
	if isNotFound(err) {
		return empty, nil
	}
	return result, err
}

// readWorkflow describes an instance or the index, without running its code if the primary's release allows that.
func (api *Objects) readWorkflow(o objectRequest, id string, request workflow.Request) (json.RawMessage, error) {
	result, err := workflow.Ask(o.Context(), api.Store, o.live, o.PathValue("workflow"), id, request)
	if errors.Is(err, objectdb.ErrNoReports) {
		return api.callWorkflow(o, id, request)
	}
	return result, err
}

// callWorkflow calls an instance or the index.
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
		return nil, o.errNoInstance(id)
	case "instance.invalid_id":
		return nil, errInvalidInstanceID(id)
	case "instance.already_exists":
		return nil, group.Errorf(http.StatusConflict, "the instance %s already exists: choose another ID, or run it again with `perigee workflow restart %s`", id, instance)
	case "instance.cannot_terminate", "instance.not_running":
		return nil, group.Errorf(http.StatusConflict, "the instance %s has already finished: see `perigee workflow show %s`", id, instance)
	case "instance.cannot_restart":
		return nil, group.Errorf(http.StatusConflict, "the instance %s has no step with that name, type and count: `perigee workflow show %s` lists them", id, instance)
	}
	return nil, group.Errorf(http.StatusBadRequest, "%s", refusal.Message)
}
