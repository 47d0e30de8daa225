package node

import (
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/storage/sqladmin"
	"github.com/perigee-edge/perigee/node/admin"
)

// adminRoute is a route of the admin API. Package admin and docs/admin-api.md document its request and response.
type adminRoute struct {
	pattern    string // as in http.ServeMux
	permission permission
	handler    http.Handler
}

// adminRoutes lists the routes of the admin API. The list is built before the node's components exist, so handlers reach
// them through n. trackPendingWrite marks the routes that must finish before an upgrade hands over the data directory.
func (n *Node) adminRoutes() []adminRoute {
	type stream = http.HandlerFunc
	return []adminRoute{
		// The cluster
		{"GET /v1/status", anyKey, jsonHandler(n.serveStatus)},
		{"GET /v1/nodes", anyKey, jsonHandler(func(*http.Request) (any, error) { return n.nodeStatuses(), nil })},
		{"GET /v1/regions", anyKey, jsonHandler(func(*http.Request) (any, error) { return n.View().Desired.Regions.All(), nil })},
		{"GET /v1/rows", anyKey, jsonHandler(func(*http.Request) (any, error) { return n.gossip.Rows(), nil })},
		{"GET /v1/tokens", anyKey, jsonHandler(func(*http.Request) (any, error) { return n.tokenStatuses(), nil })},
		{"GET /v1/history", scopeCheckedByHandler, jsonHandler(n.serveHistory)},
		{"POST /v1/drain", n.operatorOnly("drain"), jsonHandler(n.serveDrain)},
		{"POST /v1/removal-lock", n.operatorOnly("remove a node"), jsonHandler(n.serveLockRemoval)},
		{"DELETE /v1/removal-lock", n.operatorOnly("remove a node"), jsonHandler(n.serveUnlockRemoval)},
		{"POST /v1/upgrade", socketOnly(errRemoteUpgrade), jsonHandler(n.serveUpgrade)},

		// Functions and their placement
		{"GET /v1/functions", anyKey, jsonHandler(func(r *http.Request) (any, error) { return n.functionStatuses(r), nil })},
		{"GET /v1/functions/{name}", anyKey, stream(n.serveFunction)},
		{"GET /v1/functions/{name}/secrets", anyKey, jsonHandler(func(r *http.Request) (any, error) { return n.secretStatus(r.PathValue("name")), nil })},
		{"GET /v1/functions/{function}/routes", n.functionInScope, jsonHandler(n.serveRoutes)},
		{"GET /v1/functions/{function}/startup", n.functionInScope, jsonHandler(n.serveStartup)},
		{"POST /v1/plan", anyKey, jsonHandler(n.servePlan)},
		{"GET /v1/explain/route", anyKey, jsonHandler(n.serveExplain)},
		{"POST /v1/what-if", anyKey, jsonHandler(n.serveWhatIf)},
		{"GET /v1/engines/{digest}", anyKey, jsonHandler(n.serveHasEngine)},
		{"POST /v1/functions/{function}/commands", n.functionInScope, stream(n.serveCommand)},
		{admin.InvokePath, scopeCheckedByHandler, stream(n.serveInvoke)},

		// Changes
		{"POST /v1/records", signedRecords, n.trackPendingWrite(jsonHandler(n.serveSubmitRecords))},
		{"POST /v1/deploy", signedRecords, n.trackPendingWrite(stream(n.serveDeploy))},
		{"POST /v1/engines", signedRecords, n.trackPendingWrite(stream(n.serveEngine))},
		{"POST /v1/placement", signedRecords, n.trackPendingWrite(jsonHandler(func(r *http.Request) (any, error) { return n.deployer.ServePlacement(r) }))},

		// Requests, logs and costs
		{"GET /v1/functions/{function}/logs", scopeCheckedByHandler, stream(n.serveLogs)},
		{"GET /v1/traffic", scopeCheckedByHandler, stream(func(w http.ResponseWriter, r *http.Request) { n.traffic.ServeTraffic(w, r) })},
		{"GET /v1/requests", scopeCheckedByHandler, stream(func(w http.ResponseWriter, r *http.Request) { n.traffic.ServeRequests(w, r) })},
		{"GET /v1/usage", scopeCheckedByHandler, jsonHandler(n.serveUsage)},
		{"GET /v1/usage/hours", scopeCheckedByHandler, jsonHandler(n.serveHourlyUsage)},
		{"GET /v1/budgets", scopeCheckedByHandler, jsonHandler(n.serveBudgets)},

		// State and triggers
		{"GET /v1/state", n.selectedFunctionInScope, jsonHandler(n.serveState)},
		{"/v1/state/{function}/{bucket}", n.functionInScope, stream(n.serveBucket)},
		{"GET /v1/state-export/{function}/{node}/{id}", n.functionInScope, stream(n.serveStateExport)},
		{"GET /v1/state-replication/{function}", n.functionInScope, jsonHandler(n.serveStateReplication)},
		{"POST /v1/state-move/{function}", n.functionInScope, jsonHandler(n.serveStateMove)},
		{"POST /v1/state-auto/{function}", n.functionInScope, jsonHandler(n.serveStateAuto)},
		{"POST /v1/state-promote/{function}", n.functionInScope, jsonHandler(n.serveStatePromote)},
		{"GET /v1/state-promote/{function}", n.functionInScope, jsonHandler(n.serveStatePromote)},
		{"POST /v1/state-reinstate/{function}/{node}/{id}", n.functionInScope, jsonHandler(n.serveStateReinstate)},
		{"POST /v1/state-discard/{function}/{node}/{id}", n.functionInScope, jsonHandler(n.serveStateDiscard)},
		{"/v1/blob/{function}/{store}", n.functionInScope, stream(n.serveBlob)},
		{"POST /v1/blob-move/{function}/{store}", n.functionInScope, stream(n.serveBlobMove)},
		{"GET /v1/cron", n.selectedFunctionInScope, jsonHandler(n.serveCron)},
		{"GET /v1/queue", n.selectedFunctionInScope, jsonHandler(n.serveQueues)},
		{"/v1/queue/{function}/{line}", n.functionInScope, stream(n.serveQueue)},

		// SQL databases
		{"POST /v1/sql/{function}/{database}/run", n.functionInScope, stream(n.serveSQLRun)},
		{"GET /v1/sql/{function}/{database}/migrations", n.functionInScope, stream(n.serveSQLMigrations)},
		{"POST /v1/sql/{function}/{database}/migrations", n.functionInScope, stream(n.serveSQLMigrations)},
		{"GET /v1/sql/{function}/{database}/bookmark", n.functionInScope, n.sqlCommand(sqladmin.Bookmark, "")},
		{"GET /v1/sql/{function}/{database}/export", n.functionInScope, n.sqlCommand(sqladmin.Export, "")},
		{"POST /v1/sql/{function}/{database}/import", n.functionInScope, n.sqlCommand(sqladmin.Import, admin.ActionSQLImport)},
		{"POST /v1/sql/{function}/{database}/restore", n.functionInScope, n.sqlCommand(sqladmin.Restore, admin.ActionSQLRestore)},
		{"POST /v1/sql/{function}/{database}/erase-history", n.functionInScope, n.sqlCommand(sqladmin.EraseHistory, admin.ActionSQLEraseHistory)},
		{"POST /v1/sql/{function}/{database}/delete", n.functionInScope, n.sqlCommand(sqladmin.Delete, admin.ActionSQLDelete)},

		// Durable Objects
		{"GET /v1/objects/{function}", n.functionInScope, n.objectRoute(n.listObjectClasses)},
		{"GET /v1/objects/{function}/{class}", n.functionInScope, n.objectRoute(n.listObjects)},
		{"GET /v1/objects/{function}/{class}/info", n.functionInScope, n.oneObjectRoute(n.showObject)},
		{"GET /v1/objects/{function}/{class}/keys", n.functionInScope, n.oneObjectRoute(n.listObjectKeys)},
		{"POST /v1/objects/{function}/{class}/query", n.functionInScope, n.oneObjectRoute(n.queryObject)},
		{"GET /v1/objects/{function}/{class}/export", n.functionInScope, n.oneObjectRoute(n.exportObject)},
		{"POST /v1/objects/{function}/{class}/delete", n.functionInScope, n.oneObjectRoute(n.deleteObject)},
		{"POST /v1/objects/{function}/{class}/import", n.functionInScope, n.objectRoute(n.importObjects)},
		{"POST /v1/objects/{function}/{class}/drop", n.functionInScope, n.objectRoute(n.dropObjects)},

		// Certificates
		{"GET /v1/certs", anyKey, jsonHandler(func(r *http.Request) (any, error) { return n.certIssuer.Status(r.Context(), n.webCerts), nil })},
		{"GET /v1/certs/ca", anyKey, jsonHandler(n.serveWebCA)},
		{"POST /v1/certs/renew", n.operatorOnly("renew a certificate"), jsonHandler(n.serveCertRenew)},
		{"POST /v1/certs/import", n.operatorOnly("import a certificate"), n.trackPendingWrite(jsonHandler(n.serveCertImport))},

		// Backups
		{"GET /v1/backup", n.operatorOnly("back up"), stream(n.serveBackup)},
		{"GET /v1/restore", n.operatorOnly("restore"), jsonHandler(n.servePendingRestores)},
		{"PUT /v1/restore/{function}/{item}", n.operatorOnly("restore"), n.trackPendingWrite(stream(n.receiveRestore))},
	}
}

// adminHandler serves the admin API. It trusts the admin socket, whose file permissions control access. Callers on the
// mesh are authenticated by meshAdminHandler first.
func (n *Node) adminHandler() http.Handler {
	mux := http.NewServeMux()
	var invoke http.Handler
	for _, route := range n.adminRoutes() {
		if route.permission == nil {
			panic("node: admin route " + route.pattern + " has no permission")
		}
		mux.Handle(route.pattern, route)
		if route.pattern == admin.InvokePath {
			invoke = route
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Bypass the mux, which would normalize the function's path.
		if strings.HasPrefix(r.URL.EscapedPath(), admin.InvokePath) {
			invoke.ServeHTTP(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (route adminRoute) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := route.permission(r); err != nil {
		writeJSONError(w, httpStatusForError(err), err)
		return
	}
	route.handler.ServeHTTP(w, r)
}

// A permission returns an error if the caller may not use a route.
type permission func(*http.Request) error

// anyKey admits every key that the cluster knows. It is for metadata that all teams share.
func anyKey(*http.Request) error { return nil }

// signedRecords is for routes that take signed records. The records carry their own authority, which gossip verifies.
func signedRecords(*http.Request) error { return nil }

// scopeCheckedByHandler is for routes whose response depends on the key's scope, such as lists of functions. The handler
// must apply functionAccessCheck or an equivalent.
func scopeCheckedByHandler(*http.Request) error { return nil }

// functionInScope admits the keys that may deploy the {function} of the route's pattern.
func (n *Node) functionInScope(r *http.Request) error {
	return n.functionAccessCheck(r)(r.PathValue("function"))
}

// selectedFunctionInScope is scopeCheckedByHandler for lists that ?function= narrows. It refuses a function outside the
// key's scope, for which an empty list would be a false answer.
func (n *Node) selectedFunctionInScope(r *http.Request) error {
	if function := r.URL.Query().Get("function"); function != "" {
		return n.functionAccessCheck(r)(function)
	}
	return nil
}

// operatorOnly admits operator keys. The refusal names the action.
func (n *Node) operatorOnly(action string) permission {
	return func(r *http.Request) error {
		if key := callerKeyID(r); key != "" {
			if p, known := n.gossip.Person(key); !known || p.Role != record.TokenOperator {
				return &gossip.RefusedError{Rule: gossip.RuleRight, Text: action + ": an operator key is required"}
			}
		}
		return nil
	}
}

// socketOnly refuses every caller on the mesh.
func socketOnly(refusal error) permission {
	return func(r *http.Request) error {
		if callerKeyID(r) != "" {
			return refusal
		}
		return nil
	}
}
