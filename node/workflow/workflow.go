// Package workflow describes Workflows from their stored data, for commands, the dashboard and the status. It runs no code of a
// function, so looking at a Workflow costs that function nothing, and works while its budget is spent.
//
// The objects of a Workflow write the data: runtime/lang/js/workflows/history.ts has the format of an instance, and
// listing.ts that of the index. Package object sends the commands that change an instance.
package workflow

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// IndexName is the name of the object that lists a Workflow's instances. No instance can have it as its ID.
const IndexName = ".index"

// Request asks for a description. The objects of a Workflow understand all but "find" too, because nodes of release 0.10 ask those.
type Request struct {
	// Op is "show" for an admin.WorkflowInstance. The index answers "count" with an admin.WorkflowCounts, "list" with an
	// admin.WorkflowPage, and "find" with an admin.WorkflowSummary.
	Op     string `json:"op"`
	Limit  int    `json:"limit,omitempty"`  // of instances or steps
	Status string `json:"status,omitempty"` // of list; "" = any
	After  string `json:"after,omitempty"`  // of list
	ID     string `json:"id,omitempty"`     // of find
	Offset int    `json:"offset,omitempty"` // of show; a negative one counts from the end
}

// Ask sends a request to the node that stores an instance of one of m's Workflows, or their index. It works on any node
// within the Workflow's jurisdiction. The error is that of objectdb.Service.Report.
func Ask(ctx context.Context, store *objectdb.Service, m *perigee.Manifest, workflow, name string, request Request) (json.RawMessage, error) {
	jurisdiction, err := objectid.ParseJurisdiction(m.Workflows[workflow].Jurisdiction)
	if err != nil {
		return nil, err
	}
	body, _ := json.Marshal(request) // strings and numbers can be encoded
	return store.Report(ctx, refOf(m.Name, workflow, name, jurisdiction), body)
}

func refOf(function, workflow, name string, j objectid.Jurisdiction) objectdb.Ref {
	class := perigee.WorkflowClass(workflow)
	return objectdb.Ref{Function: function, Namespace: class, ID: objectid.FromName(class, name, j)}
}

// Answer serves Ask. It is the argument of objectdb.Service.HandleReports.
func Answer(r objectdb.Reader, body []byte) (any, error) {
	var request Request
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, err
	}

	switch request.Op {
	case "count":
		return countInstances(r), nil
	case "list":
		return listInstances(r, request)
	case "find":
		return findInstance(r, request.ID)
	case "show":
		return describeInstance(r, request)
	}
	return nil, fmt.Errorf("the primary does not know the request %.40q: upgrade that node", request.Op)
}
