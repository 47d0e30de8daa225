# Benchmark targets, included by the Makefile. Each prints "name value" lines, which bench/README.md explains.

WASMTIME    := github.com/bytecodealliance/wasmtime-go/v39
WIZER       := @bytecodealliance/wizer@11.0.3
WORKERD     := workerd@1.20270101.1
WRANGLER    := wrangler@4.178.0
MINIFLARE   := miniflare@4.20260426.0
HTTPAPPS    := hono@4.13.28 zod@4.6.7 react@19.3.1 react-dom@19.3.1 express@5.3.0 drizzle-orm@0.45.4
YJS         := yjs@13.6.33
CHATAPPS    := openai@7.83.0 ai@7.1.21 @ai-sdk/openai@4.0.145 zod@4.6.7
QUICKJS     := quickjs-wasi@3.7.1
CADDY       := github.com/caddyserver/caddy/v2/cmd/caddy@v2.11.9
H2SPEC      := github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible
CACHETESTS  := http-cache-tests@0.4.5
GRPCINTEROP := google.golang.org/grpc/interop
GRPCVERSION := v1.83.1

# Extracts the results from the output of go test -v, and passes failures and skips on to standard error.
FIGURES := awk 'sub(/^.*FIGURE /, ""); /FAIL|SKIP/ { print >"/dev/stderr" }'

bin/caddy:
	GOBIN=$(CURDIR)/bin go install $(CADDY)

.PHONY: bin/front
bin/front: bin/perigee bin/pebble bin/caddy
	cd bench/front && go build -o ../../bin/front .
	GOBIN=$(CURDIR)/bin go install $(H2SPEC)

.PHONY: bench-readme
bench-readme: ## the figures of the README and the manual, in one run (Debian, root; needs wrk, etcd, runc, tini, npm, pip, cargo, libsqlite3-dev and micromamba)
	@$(MAKE) -s -j1 bench-http BENCH="-only go,hello,hono,react,flask,express,django -skip warm,shared,wasmtime,caddy_workerd"
	@$(MAKE) -s -j1 bench-http BENCH="-only rust_p2,rust_p3,go_catalog -cpu -rounds 9"
	@$(MAKE) -s -j1 bench BENCH=-hop
	@$(MAKE) -s -j1 bench-containers BENCH="-only express,react,django,start"
	@$(MAKE) -s -j1 bench-journeys ONLY=defaults,local,recommended,five,quiet
	@$(MAKE) -s -j1 bench-sql ONLY=latency,query
	@$(MAKE) -s -j1 bench-state ONLY=throughput
	@$(MAKE) -s -j1 bench-realtime ONLY=calls,memory
	@$(MAKE) -s -j1 bench-source
	@$(MAKE) -s -j1 bench-python-engine

.PHONY: bench-front
bench-front: bin/front ## gateway throughput and the cost of static files, compared with Caddy (Linux; needs wrk and h2load); ONLY=throughput or files for one part
	cd bench/front && ../../bin/front ../../bin '$(ONLY)'

.PHONY: bench-certs
bench-certs: bin/front ## ACME issuance on three nodes, under load and with killed nodes
	cd bench/front && ../../bin/front -acme ../../bin

.PHONY: bench-domains
bench-domains: bin/front ## customers' domains on three nodes (Linux); ONLY=ready, waiting, kills or scale for one part
	cd bench/front && ../../bin/front -domains ../../bin '$(ONLY)'

.PHONY: bench-attack
bench-attack: bin/front ## cost of abusive clients to a gateway (Linux)
	cd bench/front && ../../bin/front -attack ../../bin

.PHONY: bench-restart
bench-restart: bin/front ## failed requests during a rolling upgrade, over HTTP/1, 2 and 3 (Linux)
	cd bench/front && ../../bin/front -restart ../../bin

.PHONY: bench-upgrade
bench-upgrade: bin/perigee ## lost writes and truncated responses in 300 upgrades (Linux)
	$(call benchmark,upgrade)

# `make bench-state ONLY=kills,keys` runs only some parts. A part is either in the program bench/state or a Go test.
comma         := ,
STATE_PROGRAM := kills power flips upgrades latency throughput keys idle drain previews restart
STATE_PARTS    = $(or $(subst $(comma), ,$(ONLY)),$(STATE_PROGRAM) linearizable requests catchup reverts forbidden chaos)
state_test     = PERIGEE_FIGURES=1 PERIGEE_LONG=1 PERIGEE_LAB=$(CURDIR)/bin/perigee go test -vet=off -count=1 -timeout 1h -v -run '^$(1)$$' $(2) | $(FIGURES)

.PHONY: bench-state
bench-state: bin/perigee ## durability, failover and speed of state (Linux, root, etcd); ONLY=part,part selects parts
	@$(MAKE) -s -k -j1 $(addprefix state-part-,$(STATE_PARTS))

$(addprefix state-part-,$(STATE_PROGRAM) cost far groups idle-cost): state-part-%:
	$(call benchmark,state) $*
state-part-linearizable:
	$(call state_test,TestMeasuresHowOftenRandomFaultsBreakLinearizability,./storage/replica)
state-part-requests:
	$(call state_test,TestMeasuresHowOftenRandomFaultsBreakRequests,./storage/replica)
state-part-catchup:
	$(call state_test,TestLaggingMemberIsSentEachMissedEntryOnce,./storage/replica)
state-part-reverts:
	$(call state_test,TestMeasuresWriteLossWhenNodeRestartsFromOldDiskImage,./storage/kv)
state-part-chaos:
	$(call state_test,TestMeasuresHowOftenRandomFaultsLoseWritesOrBreakLinearizability,./internal/test/lab/chaos | tee bin/chaos.log)
state-part-forbidden:
	$(call state_test,TestStateNeverReachesNodeOutsideResidency,./internal/test/lab/cluster)
state-part-move:
	$(call state_test,TestStateMovesToNewRegionWhileWritesContinue,./internal/test/lab/cluster)
state-part-guest:
	$(call state_test,TestMeasuresBucketLatencyOnPrimary,./node/devcluster)

SQL_BACKUP  := backup-loss backup-rate backup-idle backup-size backup-leaks backup-requests backup-garage
SQL_PROGRAM := kills power upgrades latency throughput query runaway blobs $(SQL_BACKUP)
SQL_PARTS    = $(or $(subst $(comma), ,$(ONLY)),$(SQL_PROGRAM) backup-damage simulated size django forbidden)

.PHONY: bench-sql
bench-sql: bin/perigee ## durability and speed of SQL databases and blobs (Linux, root, npm); ONLY=part,part selects parts
	@$(MAKE) -s -k -j1 $(addprefix sql-part-,$(SQL_PARTS))

$(addprefix sql-part-,$(SQL_PROGRAM)): sql-part-%:
	$(call benchmark,state) sql-$*
sql-part-backup: $(addprefix sql-part-,$(SQL_BACKUP) backup-damage)
$(addprefix sql-part-,$(SQL_BACKUP)): bin/seaweedfs/bin/weed
sql-part-backup-garage: bin/garage/bin/garage
bin/garage/bin/garage:
	micromamba create -y -q -p $(CURDIR)/bin/garage -c conda-forge garage=2.2 >&2
sql-part-backup-damage:
	$(call state_test,TestMeasuresHowOftenStatusMissesDamage,./node/backup/upload)
sql-part-query: bin/sql/node_modules/miniflare
bin/sql/node_modules/miniflare:
	mkdir -p bin/sql && echo '{}' >bin/sql/package.json
	npm install --prefix bin/sql --no-audit --no-fund $(MINIFLARE) >&2
sql-part-simulated:
	$(call state_test,TestMeasuresHowOftenRandomFaultsBreakSQL,./storage/replica)
sql-part-size:
	$(call state_test,TestMeasuresCostInALargeDatabase,./storage/sqldb/pagedb)
sql-part-django:
	bench/sql/django.sh bin/perigee
sql-part-forbidden:
	$(call state_test,TestDatabasesAndBlobsNeverReachNodeOutsideResidency,./internal/test/lab/cluster)

REALTIME_PROGRAM := calls sync latency broadcast memory alarms large kills idle stop chats tokens
REALTIME_PLACED  := local lone follow spread move-kills jurisdiction
REALTIME_WORKFLOW := workflow-steps workflow-history workflow-deploy workflow-kills workflow-idle workflow-unused
REALTIME_PARTS    = $(or $(subst $(comma), ,$(ONLY)),$(REALTIME_PROGRAM) $(REALTIME_PLACED) workflows simulated)

.PHONY: bench-realtime
bench-realtime: bin/perigee ## Durable Objects and their WebSockets compared with workerd, Workflows compared with wrangler dev, and chat streams (Linux, root; needs npm, wrk, runc and tini); ONLY=part,part selects parts
	@$(MAKE) -s -k -j1 $(addprefix realtime-part-,$(REALTIME_PARTS))

$(addprefix realtime-part-,$(REALTIME_PROGRAM)): realtime-part-%: bin/realtime/node_modules/workerd
	$(call benchmark,realtime) $*
$(addprefix realtime-part-,$(REALTIME_PLACED) $(REALTIME_WORKFLOW)): realtime-part-%:
	$(call benchmark,realtime) $*
realtime-part-workflows: $(addprefix realtime-part-,$(REALTIME_WORKFLOW))
realtime-part-workflow-steps: bin/realtime/wrangler/node_modules/wrangler
bin/realtime/wrangler/node_modules/wrangler:
	mkdir -p bin/realtime/wrangler && echo '{}' >bin/realtime/wrangler/package.json
	npm install --prefix bin/realtime/wrangler --no-audit --no-fund $(WRANGLER) >&2
bin/realtime/node_modules/workerd:
	mkdir -p bin/realtime && echo '{}' >bin/realtime/package.json
	npm install --prefix bin/realtime --no-audit --no-fund $(WORKERD) >&2
realtime-part-sync: bin/realtime/sync/node_modules/yjs
bin/realtime/sync/node_modules/yjs:
	mkdir -p bin/realtime/sync && echo '{}' >bin/realtime/sync/package.json
	npm install --prefix bin/realtime/sync --no-bin-links --no-audit --no-fund $(YJS) >&2
realtime-part-stop realtime-part-chats realtime-part-tokens: bin/realtime/chat/node_modules/openai
bin/realtime/chat/node_modules/openai:
	mkdir -p bin/realtime/chat && echo '{}' >bin/realtime/chat/package.json
	npm install --prefix bin/realtime/chat --no-bin-links --no-audit --no-fund --ignore-scripts $(CHATAPPS) >&2
realtime-part-simulated:
	$(call state_test,TestMeasuresHowOftenRandomFaultsBreakObjects,./storage/replica)

TENANT_PARTS = $(or $(subst $(comma), ,$(ONLY)),cpu trips idle kills)

.PHONY: bench-tenants
bench-tenants: bin/perigee ## one SQL database for each tenant: its cost, distance, migration, durability and erasure (Linux, root); ONLY=part,part selects parts
	@$(MAKE) -s -k -j1 $(addprefix tenants-part-,$(TENANT_PARTS))

tenants-part-%:
	$(call benchmark,realtime) tenant-$*

.PHONY: bench-cache
bench-cache: bin/perigee ## HTTP cache conformance and speed (needs npm)
	npm install --prefix bench --no-save --no-audit --no-fund $(CACHETESTS)
	$(call benchmark,cache)

.PHONY: bench-grpc
bench-grpc: bin/perigee ## grpc-go's interoperability tests through gateways
	GOBIN=$(CURDIR)/bin/grpc go install $(GRPCINTEROP)/client@$(GRPCVERSION) $(GRPCINTEROP)/server@$(GRPCVERSION)
	$(call benchmark,grpc)

.PHONY: bench-triggers
bench-triggers: ## cron, queues, bills and budgets with killed nodes
	PERIGEE_LONG=1 go test -count=1 -run '^TestBilledUsageMatchesResponseReceiptsWhenNodesAreKilled$$' -v ./cmd/perigee | grep '^bill_minus_receipts'
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -p 1 -count=1 -run '^(TestEachScheduledRunHappensOnceDespiteFailovers|TestSpendingAcrossNodesStaysWithinMonthlyBudget|TestNewPrimaryRunsMissedScheduleOnce|TestAcknowledgedMessagesSurviveKills|TestExternalQueueMessagesAreDelivered)$$' -timeout 1h -v ./node/trigger/cron ./node/trigger/queue ./node/devcluster | $(FIGURES)

.PHONY: bench-cases
bench-cases: bin/perigee ## run the fault reproduction scripts in the directory CASES (Linux, root)
	@test -d "$(CASES)" || { echo "name the directory of the scripts: make bench-cases CASES=FOLDER"; exit 2; }
	bench/cases.sh cluster $(CASES)/cluster $(CASES)/operators
	bench/cases.sh web $(CASES)/web

.PHONY: bench-deploys
bench-deploys: bin/perigee ## bytes and time of deploys over a home connection (Linux, root, pip; half an hour)
	$(call benchmark,lab) -only site,django,go,small,reload,first

.PHONY: bench-cluster
bench-cluster: bin/perigee ## convergence and lost writes in simulated and real clusters (Linux, root)
	$(call benchmark,sim/cluster)
	$(call benchmark,survive)
	$(call benchmark,poison)
	$(call benchmark,lab) -only converge,heal,bundle,join,hundred,detect
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -timeout 20m -run '^(TestSlowNodeAndPacketLossCauseNoFalseDeaths|TestKilledNodesAreDetectedQuickly|TestManyNodesJoinThroughOneSeed)$$' -v ./gossip | $(FIGURES)
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -timeout 20m -run '^(TestMeasuresNetworkTrafficOfIdleNodes|TestRevokedKeysCannotWriteByAnyPath)$$' -v ./node ./node/peercall | $(FIGURES)

.PHONY: bench-scale
bench-scale: ## node startup time with many functions and ten years of history
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -timeout 60m -run '^(TestMeasuresNodeStartupTimeWithManyFunctions|TestMeasuresShareOfDeploysAcceptedOnBusyCPU)$$' -v ./node | $(FIGURES)

.PHONY: bench-density
bench-density: bin/perigee ## CPU time and memory of a node with 1,000 functions (Linux); BENCH="-javascript 30 -python 6" sets the counts
	cd bench && go build -o ../bin/benchmarks/density ./density && ../bin/benchmarks/density $(BENCH)

.PHONY: bench-disk
bench-disk: bin/perigee ## failed writes while history and old code would fill a small disk ten times (Linux); BENCH="-fills 2" is shorter
	cd bench && go build -o ../bin/benchmarks/disk ./disk && unshare -rm ../bin/benchmarks/disk $(BENCH)

.PHONY: bench-python-pages
bench-python-pages: ## request times of Flask, Django and FastAPI compared with CPython (needs Node.js 26 and Python 3.12 or later)
	PERIGEE_FIGURES=1 $(MAKE) -s test-apps APP=python-page V=1 | sed -n -e 's/^FIGURE //p' -e '/FAIL/p'

.PHONY: bench-passwords
bench-passwords: ## a bcryptjs login at cost 10 compared with Node.js (needs Node.js 26)
	PERIGEE_FIGURES=1 $(MAKE) -s test-apps APP=passwords/GET V=1 | awk '/FAIL/; /^FIGURE / { print $$2, $$3; ms[n++] = $$3 } END { if (n == 2) printf "bcryptjs_login_vs_node %.2f\n", ms[1] / ms[0] }'

.PHONY: bench-shared
bench-shared: bin/perigee ## a PostgreSQL query over TLS with and without isolation = "shared" (needs Node.js 26 and PostgreSQL's server)
	PATH="$(REFERENCE_PATH)" PERIGEE_FIGURES=1 PERIGEE_SHARED_CODE=1 PERIGEE_APPS=$(CURDIR)/bin/perigee go test -count=1 -timeout 30m -run '^TestMeasuresPostgresQueryRateWithSharedAndPerRequestInstances$$' -v ./internal/test/apps \
		| sed -n -e 's/^FIGURE //p' -e '/FAIL\|_test.go/p'

.PHONY: bench-components
bench-components: bin/perigee bin/wasmtime ## components compared with wasmtime serve (needs wrk, npm and make toolchains)
	cd bench && go build -o ../bin/components ./components && PATH=$$PATH:$(CURDIR)/bin/python/bin ../bin/components $(BENCH)
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -run '^(TestThirdPartyComponentsRespondAsOnOtherRuntimes|TestMeasuresComponentRequestCostAndCompilerMemory)$$' -v ./runtime | sed -n -e 's/^FIGURE //p' -e 's/.*\(outside_failed [0-9]*\).*/\1/p'

.PHONY: bench-source
bench-source: bin/perigee ## startup, reload and deploy times of JavaScript and Python (Linux; needs npm, and uv or pip)
	$(call benchmark,source) bin/perigee

.PHONY: bench-save
bench-save: bin/perigee ## CPU time of a save in perigee dev compared with esbuild, for an app with Hono, Drizzle, Zod and better-auth (Linux; needs npm)
	@$(call benchmark,source) bin/perigee save

.PHONY: bench-python-dev
bench-python-dev: bin/perigee ## time from saving a FastAPI app to its new response (needs uv or pip)
	@$(call benchmark,source) bin/perigee fastapi

.PHONY: bench-routing
bench-routing: bin/perigee ## forwarding latency, failover and overload (Linux, root)
	$(call benchmark,lab) -only rtt,kill
	$(call benchmark,cluster) -hop
	$(call benchmark,sim/overload)
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -run '^TestMeasuresGoodputUnderOverloadWithAndWithoutLimiter$$' -v ./runtime | $(FIGURES)

.PHONY: bench-neighbours
bench-neighbours: bin/perigee bin/realtime/node_modules/workerd ## functions beside an overloaded one, in JavaScript, Python and Go (Linux); ONLY=row,language selects
	$(call benchmark,neighbours)

.PHONY: bench-paths
bench-paths: bin/perigee ## forwarding with slow clients, packet loss and failures, beside the direct path (Linux, root); ONLY=row,row selects rows
	$(call benchmark,paths) $(if $(ONLY),-only $(ONLY))

.PHONY: bench-journeys
bench-journeys: bin/perigee ## whole visits to a cluster, beside one node and the previous release (Linux, root; needs pip and PostgreSQL's server); ONLY=part,part selects parts
	$(call benchmark,journeys) $(if $(ONLY),-only $(ONLY)) $(BENCH)

.PHONY: bench-mesh
bench-mesh: bin/perigee ## peer links over TCP compared with UDP (Linux, root)
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -run '^TestMeasuresForwardingCostOverTCPAndUDP$$' -v ./internal/cluster/peerlink | $(FIGURES)
	$(call benchmark,lab) -only blocked

.PHONY: bench-placement
bench-placement: bin/perigee ## placement and routing quality, and scale-out time (Linux, root)
	$(call benchmark,sim/placement)
	$(call benchmark,sim/routing)
	$(call benchmark,sim/residency)
	$(call benchmark,lab) -only scaleout
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -count=1 -run '^TestRealClientNetworksResolveToNearestRegion$$' -v ./edgeproxy/dns | $(FIGURES)

.PHONY: bench-runtime
bench-runtime: ## the runtime compared with other engines (Linux; needs a C compiler, npm and wrk)
	npm install --prefix bench --no-save --no-audit --no-fund $(WIZER)
	cd bench && go mod download $(WASMTIME) && lib=$$(go list -m -f '{{.Dir}}' $(WASMTIME))/build && CGO_ENABLED=1 CGO_CFLAGS="-O2 -I$$lib/include" \
		CGO_LDFLAGS="-L$$lib/linux-$$(uname -m) -lwasmtime -lm -ldl -pthread" go build -o ../bin/bench . && ../bin/bench $(BENCH)

.PHONY: bench-http
bench-http: bin/perigee $(if $(findstring caddy,$(BENCH)),,bin/caddy) ## real programs compared with workerd, Node.js, gunicorn, native code and wasmtime serve (needs wrk, runc, tini, Node.js 26, pip and cargo); BENCH="-only NAME -rounds 3" selects
	-$(if $(findstring -baseline,$(BENCH))$(findstring wasmtime,$(BENCH)),,$(MAKE) bin/wasmtime)
	mkdir -p bin/http && echo '{}' >bin/http/package.json
	npm install --prefix bin/http --no-audit --no-fund $(WORKERD) $(HTTPAPPS)
	cd bench && go build -o ../bin/benchmarks/http ./http && PATH="$(REFERENCE_PATH)" ../bin/benchmarks/http $(BENCH)

.PHONY: bench-breadth
bench-breadth: bin/perigee bin/v8/workerd bin/breadth/node_modules/miniflare bin/breadth/lib ## each kind of store, call and body, compared with Miniflare and native programs (Linux; needs npm, pip and libsqlite3-dev, and runc and tini for V8); ONLY=kv_get,small_go selects rows
	cd bench && go build -o ../bin/benchmarks/breadth ./breadth && ../bin/benchmarks/breadth -only '$(ONLY)' $(BENCH)
bin/breadth/node_modules/miniflare:
	mkdir -p bin/breadth && echo '{}' >bin/breadth/package.json
	npm install --prefix bin/breadth --no-audit --no-fund $(MINIFLARE) >&2
bin/breadth/lib:
	python3 -m pip install --no-compile --target $@ flask==3.1.3 gunicorn==27.0.1 >&2

.PHONY: bench-containers
bench-containers: bin/perigee bin/caddy ## containers compared with Caddy, and their lifecycle (needs Debian, runc, tini, wrk, npm, pip and micromamba); BENCH="-only express,start" selects
	cd bench && CGO_ENABLED=0 go build -o ../bin/benchmarks/containers ./containers && ../bin/benchmarks/containers $(BENCH)

.PHONY: bench-fuel
bench-fuel: ## slowdown from fuel metering in compiled programs and interpreters (needs npm)
	npm install --prefix bin/fuel --no-audit --no-fund --ignore-scripts $(QUICKJS)
	$(call benchmark,fuel) $(BENCH)

.PHONY: bench-snapshot
bench-snapshot: ## fuel of a request with startup heaps of different sizes, and with the key warm
	@PERIGEE_SHARED_CODE=1 go test $(wazeroflag) -run '^$$' -bench '^BenchmarkSnapshot' -benchtime 1x -v ./runtime | $(FIGURES)

.PHONY: bench-crypto
bench-crypto: ## time of PBKDF2 and SHA-256 in JavaScript, divided by the time in Node.js (needs node)
	@PERIGEE_SHARED_CODE=1 go test $(wazeroflag) -run '^$$' -bench '^BenchmarkHostCrypto$$' -benchtime 1x -v ./runtime | $(FIGURES)

.PHONY: bench-python-engine
bench-python-engine: bin/perigee ## memory while the Python engine compiles, and a Django login compared with CPython (Linux; needs pip)
	python3 bench/python_engine.py bin/perigee

.PHONY: bench-workflow
bench-workflow: ## cost of the metrics per function, accuracy of traffic splits, and reload time of perigee dev
	PERIGEE_FIGURES=1 go test -vet=off -count=1 -timeout 20m -run '^TestMeasuresMetricSeriesCountAndOverhead$$' -v ./node | $(FIGURES)
	PERIGEE_FIGURES=1 go test -vet=off -count=1 -run '^TestMeasuresDeviationFromRequestedTrafficSplit$$' -v ./edgeproxy | $(FIGURES)
	PERIGEE_FIGURES=1 go test -vet=off -count=1 -timeout 20m -run '^TestMeasuresTimeFrom(SavingFileToNew|StartToFirst)Response$$' -v ./cmd/perigee | $(FIGURES)

.PHONY: bench-dashboard
bench-dashboard: ## load time, size and accessibility of the dashboard, and its cost to nodes (Linux; needs chromium and npm)
	PERIGEE_FIGURES=1 PERIGEE_LONG=1 go test -vet=off -p 1 -count=1 -timeout 20m -v -run '^(TestMeasuresDashboardPerformanceWithLargeCluster|TestMeasuresNodeCPUCostOfOpenDashboard|TestMeasuresPartsOfSlowRequests)$$' ./cmd/perigee/dashboard ./cmd/perigee ./builder/project | $(FIGURES)
