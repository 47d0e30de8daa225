package adminapi

import (
	"net/http"

	"github.com/perigee-edge/perigee/internal/storage/sqladmin"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// adminRoute is a route of the admin API. Package admin and docs/reference/admin-api.md document its request and response.
type adminRoute struct {
	pattern    string // as in http.ServeMux
	permission permission
	handler    http.Handler
}

// routes lists the routes of the admin API.
func (api *API) routes() []adminRoute {
	type stream = http.HandlerFunc
	return []adminRoute{
		// The cluster
		{"GET /v1/status", anyKey, jsonHandler(api.Cluster.serveStatus)},
		{"GET /v1/nodes", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Cluster.nodeStatuses(), nil })},
		{"GET /v1/regions", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.View().Desired.Regions.All(), nil })},
		{"GET /v1/rows", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Gossip.Rows(), nil })},
		{"GET /v1/tokens", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Cluster.tokenStatuses(), nil })},
		{"GET /v1/history", scopeCheckedByHandler, jsonHandler(api.History.serveHistory)},
		{"POST /v1/drain", api.operatorOnly("drain"), jsonHandler(api.Cluster.serveDrain)},
		{"POST /v1/removal-lock", api.operatorOnly("remove a node"), jsonHandler(api.Removals.serveLockRemoval)},
		{"DELETE /v1/removal-lock", api.operatorOnly("remove a node"), jsonHandler(api.Removals.serveUnlockRemoval)},
		{"POST /v1/removal-drain", api.operatorOnly("remove a node"), jsonHandler(api.Removals.serveDrain)},
		{"POST /v1/upgrade", socketOnly(errRemoteUpgrade), jsonHandler(api.Cluster.serveUpgrade)},

		// Functions and their placement
		{"GET /v1/functions", anyKey, jsonHandler(func(r *http.Request) (any, error) { return api.Functions.functionStatuses(r), nil })},
		{"GET /v1/functions/{name}", anyKey, stream(api.Functions.serveFunction)},
		{"GET /v1/functions/{name}/secrets", anyKey, jsonHandler(func(r *http.Request) (any, error) { return api.Functions.secretStatus(r.PathValue("name")), nil })},
		{"GET /v1/functions/{name}/removed", anyKey, jsonHandler(func(r *http.Request) (any, error) { return api.Gossip.Removed(r.PathValue("name")), nil })},
		{"GET /v1/functions/{name}/leaving", anyKey, jsonHandler(api.Deploys.serveLeaving)},
		{"GET /v1/functions/{name}/compatibility", anyKey, jsonHandler(api.Deploys.serveCompatibility)},
		{"GET /v1/functions/{function}/hints", api.functionInScope, jsonHandler(api.Cluster.serveHints)},
		{"GET /v1/functions/{function}/routes", api.functionInScope, jsonHandler(api.Routing.serveRoutes)},
		{"GET /v1/functions/{function}/startup", api.functionInScope, jsonHandler(api.Startups.serveStartup)},
		{"POST /v1/plan", anyKey, jsonHandler(api.Deploys.servePlan)},
		{"GET /v1/explain/route", anyKey, jsonHandler(api.Routing.serveExplain)},
		{"POST /v1/what-if", anyKey, jsonHandler(api.Routing.serveWhatIf)},
		{"GET /v1/engines/{digest}", anyKey, jsonHandler(api.Deploys.serveHasEngine)},
		{"POST /v1/functions/{function}/secrets/try", api.functionInScope, jsonHandler(api.Deploys.serveTrySecrets)},
		{"GET /v1/functions/{function}/secrets/late", api.functionInScope, jsonHandler(api.Deploys.serveLateReplicas)},
		{"POST /v1/functions/{function}/commands", api.functionInScope, stream(api.Commands.serveCommand)},
		{admin.InvokePath, scopeCheckedByHandler, stream(api.Invocations.serveInvoke)},

		// Changes
		{"POST /v1/records", signedRecords, api.TrackWrite(jsonHandler(api.Deploys.serveSubmitRecords))},
		{"POST /v1/deploy", signedRecords, api.TrackWrite(stream(api.Deploys.serveDeploy))},
		{"POST /v1/engines", signedRecords, api.TrackWrite(stream(api.Deploys.serveEngine))},
		{"POST /v1/layers", signedRecords, api.TrackWrite(stream(api.Deploys.serveLayers))},
		{"POST /v1/layers/{digest}", signedRecords, api.TrackWrite(stream(api.Deploys.serveLayers))},
		{"POST /v1/placement", signedRecords, api.TrackWrite(jsonHandler(api.Deploys.Deployer.ServePlacement))},

		// Requests, logs and costs
		{"GET /v1/functions/{function}/logs", scopeCheckedByHandler, stream(api.Functions.serveLogs)},
		{"GET /v1/traffic", scopeCheckedByHandler, stream(api.Traffic.ServeTraffic)},
		{"GET /v1/requests", scopeCheckedByHandler, stream(api.Traffic.ServeRequests)},
		{"GET /v1/usage", scopeCheckedByHandler, jsonHandler(api.Usage.serveUsage)},
		{"GET /v1/usage/hours", scopeCheckedByHandler, jsonHandler(api.Usage.serveHourlyUsage)},
		{"GET /v1/budgets", scopeCheckedByHandler, jsonHandler(api.Usage.serveBudgets)},

		// State and triggers
		{"GET /v1/state", api.selectedFunctionInScope, jsonHandler(api.State.serveState)},
		{"/v1/state/{function}/{bucket}", api.functionInScope, stream(api.State.serveBucket)},
		{"GET /v1/state-export/{function}/{node}/{id}", api.functionInScope, stream(api.State.serveStateExport)},
		{"GET /v1/state-replication/{function}", api.functionInScope, jsonHandler(api.State.serveStateReplication)},
		{"POST /v1/state-move/{function}", api.functionInScope, jsonHandler(api.State.serveStateMove)},
		{"POST /v1/state-auto/{function}", api.functionInScope, jsonHandler(api.State.serveStateAuto)},
		{"POST /v1/state-drop/{function}", api.functionInScope, jsonHandler(api.State.serveStateDrop)},
		{"POST /v1/state-promote/{function}", api.functionInScope, jsonHandler(api.State.serveStatePromote)},
		{"GET /v1/state-promote/{function}", api.functionInScope, jsonHandler(api.State.serveStatePromote)},
		{"POST /v1/state-reinstate/{function}/{node}/{id}", api.functionInScope, jsonHandler(api.State.serveStateReinstate)},
		{"POST /v1/state-replace/{function}", api.operatorOnly("restore"), api.TrackWrite(stream(api.Restores.serveStateReplace))},
		{"POST /v1/state-copy/{function}", api.functionInScope, api.TrackWrite(stream(api.Restores.serveStateCopy))},
		{"POST /v1/state-discard/{function}/{node}/{id}", api.functionInScope, jsonHandler(api.State.serveStateDiscard)},
		{"/v1/blob/{function}/{store}", api.functionInScope, stream(api.Blobs.serveBlob)},
		{"/v1/s3/{function}", api.functionInScope, stream(api.Blobs.serveS3)},
		{"POST /v1/blob-move/{function}/{store}", api.functionInScope, stream(api.Blobs.serveBlobMove)},
		{"GET /v1/cron", api.selectedFunctionInScope, jsonHandler(api.Schedules.serveCron)},
		{"GET /v1/queue", api.selectedFunctionInScope, jsonHandler(api.Queues.serveQueues)},
		{"/v1/queue/{function}/{line}", api.functionInScope, stream(api.Queues.serveQueue)},

		// SQL databases
		{"POST /v1/sql/{function}/{database}/run", api.functionInScope, stream(api.SQL.serveSQLRun)},
		{"GET /v1/sql/{function}/{database}/migrations", api.functionInScope, stream(api.SQL.serveSQLMigrations)},
		{"POST /v1/sql/{function}/{database}/migrations", api.functionInScope, stream(api.SQL.serveSQLMigrations)},
		{"GET /v1/sql/{function}/{database}/bookmark", api.functionInScope, api.SQL.sqlCommand(sqladmin.Bookmark, "")},
		{"GET /v1/sql/{function}/{database}/history", api.functionInScope, api.SQL.sqlCommand(sqladmin.History, "")},
		{"GET /v1/sql/{function}/{database}/export", api.functionInScope, api.SQL.sqlCommand(sqladmin.Export, "")},
		{"POST /v1/sql/{function}/{database}/import", api.functionInScope, api.SQL.sqlCommand(sqladmin.Import, admin.ActionSQLImport)},
		{"POST /v1/sql/{function}/{database}/restore", api.functionInScope, api.SQL.sqlCommand(sqladmin.Restore, admin.ActionSQLRestore)},
		{"POST /v1/sql/{function}/{database}/erase-history", api.functionInScope, api.SQL.sqlCommand(sqladmin.EraseHistory, admin.ActionSQLEraseHistory)},
		{"POST /v1/sql/{function}/{database}/delete", api.functionInScope, api.SQL.sqlCommand(sqladmin.Delete, admin.ActionSQLDelete)},

		// Durable Objects
		{"GET /v1/objects/{function}", api.functionInScope, api.Objects.objectRoute(api.Objects.listObjectClasses)},
		{"GET /v1/objects/{function}/-/cells", api.functionInScope, api.Objects.objectRoute(api.Objects.listCells)},
		{"GET /v1/objects/{function}/{class}", api.functionInScope, api.Objects.objectRoute(api.Objects.listObjects)},
		{"GET /v1/objects/{function}/{class}/info", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.showObject)},
		{"GET /v1/objects/{function}/{class}/keys", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.listObjectKeys)},
		{"POST /v1/objects/{function}/{class}/query", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.queryObject)},
		{"GET /v1/objects/{function}/{class}/export", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.exportObject)},
		{"POST /v1/objects/{function}/{class}/delete", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.deleteObject)},
		{"POST /v1/objects/{function}/{class}/move", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.moveObject)},
		{"POST /v1/objects/{function}/{class}/import", api.functionInScope, api.Objects.objectRoute(api.Objects.importObjects)},
		{"POST /v1/objects/{function}/{class}/drop", api.functionInScope, api.Objects.objectRoute(api.Objects.dropObjects)},

		// Certificates
		{"GET /v1/certs", anyKey, jsonHandler(api.Certs.serveCerts)},
		{"GET /v1/certs/ca", anyKey, jsonHandler(api.Certs.serveWebCA)},
		{"POST /v1/certs/renew", api.operatorOnly("renew a certificate"), jsonHandler(api.Certs.serveCertRenew)},
		{"POST /v1/certs/import", api.operatorOnly("import a certificate"), api.TrackWrite(jsonHandler(api.Certs.serveCertImport))},

		// Backups
		{"GET /v1/backup", api.operatorOnly("back up"), stream(api.Backups.serveBackup)},
		{"GET /v1/backup/status", api.operatorOnly("manage backups"), jsonHandler(api.Offsite.serveStatus)},
		{"POST /v1/backup/check/{service}", api.operatorOnly("manage backups"), jsonHandler(api.Offsite.serveCheck)},
		{"GET /v1/restore", api.operatorOnly("restore"), jsonHandler(api.Restores.servePendingRestores)},
		{"PUT /v1/restore/{function}/{item}", api.operatorOnly("restore"), api.TrackWrite(stream(api.Restores.receiveRestore))},
	}
}

// HandlePeers registers the routes through which the handlers of other nodes reach this one.
func (api *API) HandlePeers(mux *http.ServeMux) {
	mux.Handle("GET /explain", control.MembersOnly(api.Routing.serveNodeExplain))
	mux.Handle("GET /route-results", control.MembersOnly(api.Routing.serveNodeResults))
	mux.Handle("GET /startup/{function}", control.MembersOnly(api.Startups.serveNodeStartup))
	mux.Handle("GET /secret-use/{function}", control.MembersOnly(api.Deploys.serveNodeSecretUse))
	mux.Handle("GET /obeyed/{function}", control.MembersOnly(api.Deploys.serveNodeObeyed))
	mux.Handle("GET /usage", control.MembersOnly(api.Usage.serveNodeUsage))
	api.Commands.handlePeers(mux)
	api.Queues.handlePeers(mux)
	api.Removals.handlePeers(mux)
	api.Restores.handlePeers(mux)
	api.Schedules.handlePeers(mux)
}

func (route adminRoute) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := route.permission(r); err != nil {
		WriteError(w, httpStatusForError(err), err)
		return
	}
	route.handler.ServeHTTP(w, r)
}
