package adminapi

import (
	"net/http"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/sqldb"
)

// adminRoute is a route of the admin API. Package admin has the types of its request and response.
type adminRoute struct {
	pattern    string // as in http.ServeMux
	permission permission
	handler    http.Handler
}

// routes lists the routes of the admin API. Its comments are Markdown, from which a test generates
// docs/reference/admin-api.md.
func (api *API) routes() []adminRoute {
	type stream = http.HandlerFunc
	return []adminRoute{
		// # Cluster

		// `Status`. `?cluster=1` adds error rates, budgets, missing certificates and the problems that only other nodes can
		// see. It omits functions outside the key's scope.
		{"GET /v1/status", anyKey, jsonHandler(api.Cluster.serveStatus)},
		// A list of `NodeStatus`.
		{"GET /v1/nodes", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Cluster.nodeStatuses(), nil })},
		// A list of `perigee.RegionInfo`.
		{"GET /v1/regions", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.View().Desired.Regions.All(), nil })},
		// The signed status of each node.
		{"GET /v1/rows", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Gossip.Rows(), nil })},
		// The signed records that prove which nodes are revoked.
		{"GET /v1/revocations", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Gossip.NodeRevocations(), nil })},
		// A list of `TokenStatus`.
		{"GET /v1/tokens", anyKey, jsonHandler(func(*http.Request) (any, error) { return api.Cluster.tokenStatuses(), nil })},
		// `History`. It takes `function`, `key`, `limit`, `since` and `until`.
		{"GET /v1/history", scopeCheckedByHandler, jsonHandler(api.History.serveHistory)},
		// The settings, totals of metrics and profiles of any running node, for [`perigee
		// debug`](../operate/troubleshooting.md#reporting-a-bug). The query is `cpu=DURATION`, the length of the CPU profile.
		{"GET /v1/debug/{node}", api.operatorOnly("take profiles"), jsonHandler(api.Debug.serveReport)},
		// Stops the node from taking traffic.
		{"POST /v1/drain", api.operatorOnly("drain"), jsonHandler(api.Cluster.serveDrain)},
		// `RemovalLock`. The query is `node=NODE&token=TOKEN`. Takes the lock that makes [removals of
		// nodes](../operate/replication.md#removing-a-node) run one at a time, for two minutes or until `NODE` is removed.
		// `TOKEN` is any unique text. With `unasked`, the lock is not taken on `NODE` itself. With `urgent`, it replaces a lock
		// that was taken through `NODE`.
		{"POST /v1/removal-lock", api.operatorOnly("remove a node"), jsonHandler(api.Removals.serveLockRemoval)},
		// Releases that lock. The query is `token=TOKEN`.
		{"DELETE /v1/removal-lock", api.operatorOnly("remove a node"), jsonHandler(api.Removals.serveUnlockRemoval)},
		// Passes a signed `DrainOrder` on to another node, and returns whether that has drained. Repeat it until then.
		{"POST /v1/removal-drain", api.operatorOnly("remove a node"), jsonHandler(api.Removals.serveDrain)},
		// [Upgrades](../operate/upgrading.md) the node in place. The query is `program=PATH`.
		{"POST /v1/upgrade", socketOnly(errRemoteUpgrade), jsonHandler(api.Cluster.serveUpgrade)},

		// # Functions and placement

		// A list of `FunctionStatus`. `?brief=1` omits the placement verdicts.
		{"GET /v1/functions", anyKey, jsonHandler(func(r *http.Request) (any, error) { return api.Functions.functionStatuses(r), nil })},
		// `FunctionStatus`, or 404.
		{"GET /v1/functions/{name}", anyKey, stream(api.Functions.serveFunction)},
		// A list of `SecretStatus`, without values.
		{"GET /v1/functions/{name}/secrets", anyKey, jsonHandler(func(r *http.Request) (any, error) { return api.Functions.secretStatus(r.PathValue("name")), nil })},
		// The restrictions that a removed function had, or `null`.
		{"GET /v1/functions/{name}/removed", anyKey, jsonHandler(func(r *http.Request) (any, error) { return api.Gossip.Removed(r.PathValue("name")), nil })},
		// The running nodes that have not confirmed that the function's hard rules hold there.
		{"GET /v1/functions/{name}/leaving", anyKey, jsonHandler(api.Deploys.serveLeaving)},
		// A list of `Problem`: the [hints about speed](../operate/cluster.md#hints-about-speed) that concern the function.
		{"GET /v1/functions/{function}/hints", api.functionInScope, jsonHandler(api.Cluster.serveHints)},
		// `Routes`: the round trips of each route, its predicted region and saving, and in `results` what the gateways have
		// measured. A node outside the residency numbers the routes and hosts instead of naming them.
		{"GET /v1/functions/{function}/routes", api.functionInScope, jsonHandler(api.Routing.serveRoutes)},
		// `Startup`: the warnings of the live revision's startup, and advice on `warm`. With `measure=1`, a replica first
		// [measures its effect](../write/javascript.md#warming-up). A node outside the residency gets no advice.
		{"GET /v1/functions/{function}/startup", api.functionInScope, jsonHandler(api.Startups.serveStartup)},
		// The `placement.Plan` for a manifest in JSON.
		{"POST /v1/plan", anyKey, jsonHandler(api.Deploys.servePlan)},
		// `RouteExplanation`. It takes `url`, `from`, `at`, `prefer` and `force`. `url` may begin with a method and a space.
		{"GET /v1/explain/route", anyKey, jsonHandler(api.Routing.serveExplain)},
		// The `placement.Outcome` of a `WhatIf`. Routes and hosts of functions outside the key's scope are numbered instead
		// of named.
		{"POST /v1/what-if", anyKey, jsonHandler(api.Routing.serveWhatIf)},
		// Whether a language engine is already stored.
		{"GET /v1/engines/{digest}", anyKey, jsonHandler(api.Deploys.serveHasEngine)},
		// Starts and probes the function with changed secrets. The body has their signed records, which are not stored.
		{"POST /v1/functions/{function}/secrets/try", api.functionInScope, jsonHandler(api.Deploys.serveTrySecrets)},
		// For a manifest in JSON, maps each secret that is the URL of a database to the `outbound` rules that it lacks. A node
		// outside the residency gets only the names.
		{"POST /v1/functions/{function}/secrets/rules", api.functionInScope, jsonHandler(api.Deploys.serveMissingRules)},
		// A list of `LateReplica`: the nodes that do not yet use the new value of each secret in `name`. `since` is
		// `Status.Now` from before the change.
		{"GET /v1/functions/{function}/secrets/late", api.functionInScope, jsonHandler(api.Deploys.serveLateReplicas)},
		// Starts, follows or stops a [one-off command](../deploy/commands.md), and returns the next part of its output.
		// Package `internal/bundle/command` describes the messages, which need a signature.
		{"POST /v1/functions/{function}/commands", api.functionInScope, stream(api.Commands.serveCommand)},
		// Followed by `FUNCTION/PATH`, the function's own response. Any key may invoke a function that is not private.
		{admin.InvokePath, scopeCheckedByHandler, stream(api.Invocations.serveInvoke)},

		// # Changes
		//
		// A *record frame* is a big-endian 32-bit length, followed by that many bytes of a signed record.

		// `Ack`. The body has record frames.
		{"POST /v1/records", signedRecords, api.TrackWrite(jsonHandler(api.Deploys.serveSubmitRecords))},
		// A stream of `DeployEvent`. The body has two record frames, then the bundle. With `uploaded=NODE`, the upload on that
		// node replaces the bundle.
		{"POST /v1/deploy", signedRecords, api.TrackWrite(stream(api.Deploys.serveDeploy))},
		// `{}`. The query is `size=BYTES`. The body has a deploy's record frames, then its language engine.
		{"POST /v1/engines", signedRecords, api.TrackWrite(stream(api.Deploys.serveEngine))},
		// `UploadOffer`. The body has the record frames of a deploy that the caller has signed.
		{"POST /v1/uploads", signedRecords, api.TrackWrite(stream(api.Deploys.serveUploads))},
		// `{}`. The query has the offer's `offset`, and `base=DIGEST` for each of its bases. The body has the same frames, then
		// the rest of the bundle as a compressed difference.
		{"POST /v1/uploads/{node}", signedRecords, api.TrackWrite(stream(api.Deploys.serveUploads))},
		// `MissingLayers`. The body has the record frames of a container's deploy.
		{"POST /v1/layers", signedRecords, api.TrackWrite(stream(api.Deploys.serveLayers))},
		// `{}`. The query is `node=ID`. The body has the same frames, then the missing slices of that layer with their Merkle
		// proofs.
		{"POST /v1/layers/{digest}", signedRecords, api.TrackWrite(stream(api.Deploys.serveLayers))},
		// `Placed`. The body has the record with the new placement rules.
		{"POST /v1/placement", signedRecords, api.TrackWrite(jsonHandler(api.Deploys.Deployer.ServePlacement))},

		// # Requests, logs and costs

		// A stream of `LogEvent`. It takes `since` and `until` (Unix time in nanoseconds), `host`, `request`, `text`, `last`,
		// `follow=1` and `node`.
		{"GET /v1/functions/{function}/logs", scopeCheckedByHandler, stream(api.Functions.serveLogs)},
		// `Traffic`. It takes `from`, `to`, `step`, `function`, `node`, and one `group` for each table.
		{"GET /v1/traffic", scopeCheckedByHandler, stream(api.Traffic.ServeTraffic)},
		// A stream of `TailEvent`, with the filters of `TailQuery`. With `?id=`, a `RequestLookup`.
		{"GET /v1/requests", scopeCheckedByHandler, stream(api.Traffic.ServeRequests)},
		// A list of `LogErasure`. It takes `function`, `host` and `text`.
		{"POST /v1/erase-logs", scopeCheckedByHandler, stream(api.Traffic.ServeErase)},
		// `Usage`. It takes `function`.
		{"GET /v1/usage", scopeCheckedByHandler, jsonHandler(api.Usage.serveUsage)},
		// `UsageReport`. It takes `from`, `to`, `by_hour=true` and `function`.
		{"GET /v1/usage/hours", scopeCheckedByHandler, jsonHandler(api.Usage.serveHourlyUsage)},
		// A list of `BudgetState`.
		{"GET /v1/budgets", scopeCheckedByHandler, jsonHandler(api.Usage.serveBudgets)},

		// # State and triggers

		// `State`. It takes `function`.
		{"GET /v1/state", api.selectedFunctionInScope, jsonHandler(api.State.serveState)},
		// The response of the [bucket API](state-api.md) to `uri`. The query is `uri=/KEY`.
		{"/v1/state/{function}/{bucket}", api.functionInScope, stream(api.State.serveBucket)},
		// A stream of `ExportedKey`; for a database, a SQLite file; for a blob store or a namespace of objects, a tar
		// archive. A namespace comes from all cells, and `{node}` may be `-`, unless `?cell=` selects one. `?jurisdiction=`
		// can be repeated, and is empty for none.
		{"GET /v1/state-export/{function}/{node}/{id}", api.functionInScope, stream(api.State.serveStateExport)},
		// `Replication`.
		{"GET /v1/state-replication/{function}", api.functionInScope, jsonHandler(api.State.serveStateReplication)},
		// Moves the primary. The query is `to=NODE`.
		{"POST /v1/state-move/{function}", api.functionInScope, jsonHandler(api.State.serveStateMove)},
		// Lets the primary follow its traffic.
		{"POST /v1/state-auto/{function}", api.functionInScope, jsonHandler(api.State.serveStateAuto)},
		// Deletes a store that is no longer declared. The query is `kind=KIND&name=STORE`. `kind` is `sql`, `blob`, or empty
		// for a bucket.
		{"POST /v1/state-drop/{function}", api.functionInScope, jsonHandler(api.State.serveStateDrop)},
		// `Promotion`. It takes `at` and `force=1`.
		{"POST /v1/state-promote/{function}", api.functionInScope, jsonHandler(api.State.serveStatePromote)},
		// The same, but it only describes the promotion.
		{"GET /v1/state-promote/{function}", api.functionInScope, jsonHandler(api.State.serveStatePromote)},
		// Puts a set-aside copy back into service.
		{"POST /v1/state-reinstate/{function}/{node}/{id}", api.functionInScope, jsonHandler(api.State.serveStateReinstate)},
		// Replaces the state on its primary with a dump. `ReplacedState` names the copy that was set aside. With
		// `?revision=ID`, which `/v1/state-reinstate` takes too, the data is on hold until that revision is live and the
		// cells have arrived. `any` waits only for the cells. With `?size=BYTES`, a dump that does not fit is refused at once.
		{"POST /v1/state-replace/{function}", api.operatorOnly("restore"), api.TrackWrite(stream(api.Restores.serveStateReplace))},
		// `CopiedState`. It copies the data to the new preview whose manifest is the body, which must be in scope too.
		{"POST /v1/state-copy/{function}", api.functionInScope, api.TrackWrite(stream(api.Restores.serveStateCopy))},
		// Deletes a set-aside copy.
		{"POST /v1/state-discard/{function}/{node}/{id}", api.functionInScope, jsonHandler(api.State.serveStateDiscard)},
		// The response of the [blob API](state-api.md#blob-requests) to `uri`. The query is `uri=/KEY`.
		{"/v1/blob/{function}/{store}", api.functionInScope, stream(api.Blobs.serveBlob)},
		// The response of [S3's API](state-api.md#s3-api) to `uri`. The query is `uri=/STORE/KEY`. `store=STORE` hides the
		// other stores.
		{"/v1/s3/{function}", api.functionInScope, stream(api.Blobs.serveS3)},
		// A stream of `BlobMove`. The query is `to=LOCATION`. `to` is `embedded` or `s3:NAME`. It takes `abort-uploads=1`.
		{"POST /v1/blob-move/{function}/{store}", api.functionInScope, stream(api.Blobs.serveBlobMove)},
		// A list of `ScheduleStatus`. It takes `function`.
		{"GET /v1/cron", api.selectedFunctionInScope, jsonHandler(api.Schedules.serveCron)},
		// A list of `QueueStatus`. It takes `function`.
		{"GET /v1/queue", api.selectedFunctionInScope, jsonHandler(api.Queues.serveQueues)},
		// `GET` with `?limit=N` returns the oldest messages of the queue `{line}`, as a list of `QueuedMessage`. `POST` with
		// `?do=retry` or `?do=purge` returns `QueueChange`. It applies to all messages, or to each `id`.
		{"/v1/queue/{function}/{line}", api.functionInScope, stream(api.Queues.serveQueue)},

		// # SQL databases
		//
		// A node that the function's placement excludes responds with 403 before it reads the body. `POINT` is a bookmark or
		// a time. For a database with `many = true`, `{database}` names one tenant, as in `tenants%2Facme`. A node outside that
		// tenant's jurisdiction also responds with 403, except on the routes from `tenants` on, which carry no rows.

		// Takes a stream of [SQL requests](sql-api.md), and streams a response to each. They share one connection, whose open
		// transaction is rolled back when the stream ends.
		{"POST /v1/sql/{function}/{database}/run", api.functionInScope, stream(api.SQL.serveSQLRun)},
		// A list of `name` and `applied_at`. For a tenant, it ends with the pending migrations of the live revision, whose
		// `applied_at` is empty.
		{"GET /v1/sql/{function}/{database}/migrations", api.functionInScope, stream(api.SQL.serveSQLMigrations)},
		// Takes a list of `name` and `sql`, and applies those that are pending. The result has `applied` and the bookmark
		// `before`. For a tenant, an empty list stands for the migrations of the live revision.
		{"POST /v1/sql/{function}/{database}/migrations", api.functionInScope, stream(api.SQL.serveSQLMigrations)},
		// The current bookmark, as a JSON string. It takes `at=POINT`.
		{"GET /v1/sql/{function}/{database}/bookmark", api.functionInScope, api.SQL.sqlCommand(sqldb.Bookmark, "")},
		// `since`, `bytes`, `max_age`, `max_bytes`, and `undo_points` with `bookmark`, `bytes`, `replaced` and `until`.
		{"GET /v1/sql/{function}/{database}/history", api.functionInScope, api.SQL.sqlCommand(sqldb.History, "")},
		// A SQLite file. It takes `at=POINT`.
		{"GET /v1/sql/{function}/{database}/export", api.functionInScope, api.SQL.sqlCommand(sqldb.Export, "")},
		// Replaces the database with a SQLite file whose pages have 4,096 bytes. The node checks only its header and length.
		// The result has the bookmarks `before` and `after`, and the time `until` which `before` is kept. Like a restore and
		// migrations, it takes [`no-undo=true`](../data/sql.md#undo-points).
		{"POST /v1/sql/{function}/{database}/import", api.functionInScope, api.SQL.sqlCommand(sqldb.Import, admin.ActionSQLImport)},
		// Restores an earlier state. The query is `at=POINT`. The result is as for an import.
		{"POST /v1/sql/{function}/{database}/restore", api.functionInScope, api.SQL.sqlCommand(sqldb.Restore, admin.ActionSQLRestore)},
		// Deletes the earlier versions.
		{"POST /v1/sql/{function}/{database}/erase-history", api.functionInScope, api.SQL.sqlCommand(sqldb.EraseHistory, admin.ActionSQLEraseHistory)},
		// Deletes a database that is no longer declared.
		{"POST /v1/sql/{function}/{database}/delete", api.functionInScope, api.SQL.sqlCommand(sqldb.Delete, admin.ActionSQLDelete)},
		// A `TenantPage` of the database with `many = true`. It takes `after=TENANT` and `limit`, which is at most 1,000.
		{"GET /v1/sql/{function}/{database}/tenants", api.functionInScope, api.SQL.tenantHandler(allTenants, api.SQL.listTenants)},
		// For each cell, how many `databases` it has, and how many are `unchecked`, `behind` or `failing` with the live revision's
		// migrations. The `failures` have a `cause` only within the cell's jurisdiction.
		{"GET /v1/sql/{function}/{database}/progress", api.functionInScope, api.SQL.tenantHandler(allTenants, api.SQL.listMigrationProgress)},
		// A `Tenant`.
		{"GET /v1/sql/{function}/{database}/tenant", api.functionInScope, api.SQL.tenantHandler(oneTenant, api.SQL.getTenant)},
		// Creates a tenant, and returns the `Tenant`. It takes `jurisdiction`, and responds with 409 if the tenant has another one.
		{"POST /v1/sql/{function}/{database}/create", api.functionInScope, api.SQL.tenantHandler(oneTenant, api.SQL.createTenant)},
		// Erases a tenant. The result is an `Erasure`, which says who still has the data.
		{"POST /v1/sql/{function}/{database}/erase", api.functionInScope, api.SQL.tenantHandler(oneTenant, api.SQL.eraseTenant)},
		// The `Erasure` for all erased tenants of the function, or 409 if this tenant exists. Finishes interrupted erasures.
		{"GET /v1/sql/{function}/{database}/erasure", api.functionInScope, api.SQL.tenantHandler(oneTenant, api.SQL.checkErasure)},

		// # Durable Objects
		//
		// A node that the function's placement excludes responds with 403 before it reads the body. `{class}` is a class or a
		// [namespace](../data/objects.md#renaming-and-deleting-classes). `OBJECT` is an ID or a name; for a name, add
		// `jurisdiction` if the program uses one. A node outside an object's jurisdiction responds with 403. No route wakes
		// an object.
		//
		// Lists of objects and keys take `limit`, which is 100 by default and at most 1,000. If the result has `next`, pass
		// it as `after` to get the next page.
		//
		// A page of objects, and each class, names the cells that it lacks in `omitted`, with `cell`, `jurisdiction`,
		// `reason` and `unreachable`. If `unreachable` is false, ask a node in that jurisdiction.

		// A list with `class`, `namespace`, `objects`, `bytes`, `alarms`, `awake` and `sockets`.
		{"GET /v1/objects/{function}", api.functionInScope, api.Objects.objectRoute(api.Objects.listObjectClasses)},
		// A list of [cells](../data/objects.md#cells) with `cell`, `node`, `region`, `anchor`, `jurisdiction` and
		// `directory`.
		{"GET /v1/objects/{function}/-/cells", api.functionInScope, api.Objects.objectRoute(api.Objects.listCells)},
		// `objects`, each with `id`, `name`, `bytes`, `alarm`, `awake`, `sockets` and its location: `cell`, `node`, `region`,
		// `jurisdiction`, `reason`, `fixed` and `placed`. With `active=true`, only those that are awake or have sockets.
		{"GET /v1/objects/{function}/{class}", api.functionInScope, api.Objects.objectRoute(api.Objects.listObjects)},
		// The same for one object, with its number of `keys` and its `tables`. The query is `object=OBJECT`.
		{"GET /v1/objects/{function}/{class}/info", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.showObject)},
		// `keys`, each with `key`, `bytes` and the `value` as text. The query is `object=OBJECT`. It takes `prefix`.
		{"GET /v1/objects/{function}/{class}/keys", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.listObjectKeys)},
		// Takes read-only SQL as text. The query is `object=OBJECT`. The result is a list with the `columns` and `rows` of
		// each statement.
		{"POST /v1/objects/{function}/{class}/query", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.queryObject)},
		// A SQLite file. The query is `object=OBJECT`.
		{"GET /v1/objects/{function}/{class}/export", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.exportObject)},
		// Deletes the storage and the alarm, ends the instance and closes its sockets. The query is `object=OBJECT`.
		{"POST /v1/objects/{function}/{class}/delete", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.deleteObject)},
		// Moves the object to the node or region in `to`, and fixes it there. The query is `object=OBJECT`. `auto=true`
		// releases it instead. The result has its `id` and location.
		{"POST /v1/objects/{function}/{class}/move", api.functionInScope, api.Objects.oneObjectRoute(api.Objects.moveObject)},
		// Takes an export of the namespace, and replaces the objects in it. The result has their number in `objects`.
		{"POST /v1/objects/{function}/{class}/import", api.functionInScope, api.Objects.objectRoute(api.Objects.importObjects)},
		// Deletes all objects of a class that has been deleted. Name it by its namespace.
		{"POST /v1/objects/{function}/{class}/drop", api.functionInScope, api.Objects.objectRoute(api.Objects.dropObjects)},

		// # Workflows
		//
		// The permissions and the residency are those of Durable Objects. A node outside the Workflow's jurisdiction responds
		// with 403. `GET` reads stored data, and is not billed. `POST` is billed like a call to an object.

		// `WorkflowCounts`: the number of instances with each status.
		{"GET /v1/workflows/{function}/{workflow}", api.functionInScope, api.Objects.workflowRoute(api.Objects.countWorkflowInstances)},
		// `WorkflowPage`, newest first. It takes `status`, and `limit` and `after` like a list of objects.
		{"GET /v1/workflows/{function}/{workflow}/instances", api.functionInScope, api.Objects.workflowRoute(api.Objects.listWorkflowInstances)},
		// `WorkflowInstance`. The query is `id=ID`. It has up to 1,000 steps from `offset`, which counts from the end if it is
		// negative.
		{"GET /v1/workflows/{function}/{workflow}/instance", api.functionInScope, api.Objects.workflowRoute(api.Objects.showWorkflowInstance)},
		// Takes a `WorkflowCommand`, and returns a `WorkflowSummary`. The query is `id=ID`. The commands are `create`, `event`,
		// `pause`, `resume`, `terminate`, `restart` and `delete`. `pause` and `resume` leave a finished instance as it is.
		{"POST /v1/workflows/{function}/{workflow}/{command}", api.functionInScope, api.Objects.workflowRoute(api.Objects.controlWorkflowInstance)},
		// `WorkflowCounts`. Any instance that the latest restore has paused now continues when it next reports to the index.
		// Then resume those that the index already lists.
		{"POST /v1/workflows/{function}/{workflow}/resume-restored", api.functionInScope, api.Objects.workflowRoute(api.Objects.resumeUnlistedInstances)},

		// # Certificates

		// A list of `CertStatus`.
		{"GET /v1/certs", anyKey, jsonHandler(api.Certs.serveCerts)},
		// `WebCA`.
		{"GET /v1/certs/ca", anyKey, jsonHandler(api.Certs.serveWebCA)},
		// Renews a certificate. The query is `name=HOST`.
		{"POST /v1/certs/renew", api.operatorOnly("renew a certificate"), jsonHandler(api.Certs.serveCertRenew)},
		// Imports a `CertImport`.
		{"POST /v1/certs/import", api.operatorOnly("import a certificate"), api.TrackWrite(jsonHandler(api.Certs.serveCertImport))},

		// # Customers' domains

		// A list of `Domain`. It takes `function`.
		{"GET /v1/domains", api.selectedFunctionInScope, jsonHandler(api.Domains.serveList)},
		// A list of `DomainChange`. The body has up to 256 record frames, each of which adds or removes a domain.
		{"POST /v1/domains", scopeCheckedByHandler, api.TrackWrite(jsonHandler(api.Domains.serveChange))},
		// `Domain`, after a check of its DNS records. The query is `host=HOST`.
		{"POST /v1/functions/{function}/domains/check", api.functionInScope, jsonHandler(api.Domains.serveCheck)},

		// # Backups

		// A [backup](../operate/backup.md). `?stale=1` saves the node's replica of state whose primary is unreachable.
		// `?partial=1` records that the file need not have what the node may not hold.
		{"GET /v1/backup", api.operatorOnly("back up"), stream(api.Backups.serveBackup)},
		// `BackupStatus`: the progress of [continuous backup](../operate/backup.md) on all running nodes. With
		// `?waited=1500ms`, they upload pending changes and list the bucket, unless they have within that time. A part has
		// `checking` until it is found intact.
		{"GET /v1/backup/status", api.operatorOnly("manage backups"), jsonHandler(api.Offsite.serveStatus)},
		// `BackupService`, if this node can back up to that S3 service. A signed `backup` record then enables it.
		{"POST /v1/backup/check/{service}", api.operatorOnly("manage backups"), jsonHandler(api.Offsite.serveCheck)},
		// A list of `RestoreNeed`.
		{"GET /v1/restore", api.operatorOnly("restore"), jsonHandler(api.Restores.servePendingRestores)},
		// `{}`, if the revision of a backup could go live. The body is its manifest, with the placement that will apply.
		{"POST /v1/restore/check", api.operatorOnly("restore"), jsonHandler(api.Deploys.serveCheckRestore)},
		// Loads a pending item: `state` or a bundle's digest. `?size=` is optional for the former.
		{"PUT /v1/restore/{function}/{item}", api.operatorOnly("restore"), api.TrackWrite(stream(api.Restores.receiveRestore))},
	}
}

// HandlePeers registers the routes through which the handlers of other nodes reach this one.
func (api *API) HandlePeers(mux *http.ServeMux) {
	explainMethod.Handle(mux, api.Routing.explainLocalRoute)
	routeResultsMethod.Handle(mux, api.Routing.resultsForPeer)
	startupMethod.Handle(mux, api.Startups.startupForPeer)
	secretUseMethod.Handle(mux, api.Deploys.secretUseHere)
	obeyedMethod.Handle(mux, api.Deploys.localObeyed)
	usageMethod.Handle(mux, api.Usage.localUsage)
	schedulesMethod.Handle(mux, api.Schedules.localSchedules)
	mux.Handle("POST /secret-rules/{function}", peercall.MembersOnly(api.Deploys.serveNodeMissingRules))
	api.Commands.handlePeers(mux)
	api.Debug.handlePeers(mux)
	api.Queues.handlePeers(mux)
	api.Removals.handlePeers(mux)
	api.Restores.handlePeers(mux)
}

func (route adminRoute) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := route.permission(r); err != nil {
		WriteError(w, httpStatusForError(err), err)
		return
	}
	route.handler.ServeHTTP(w, r)
}
