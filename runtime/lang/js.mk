# Targets for the JavaScript layer, included by the Makefile. They need Node.js 26 and npm.

JSTOOLS := runtime/lang/node_modules

$(JSTOOLS)/.package-lock.json: runtime/lang/package-lock.json
	npm ci --prefix runtime/lang --ignore-scripts --no-audit --no-fund

.PHONY: lint-js
lint-js: $(JSTOOLS)/.package-lock.json ## lint JavaScript and TypeScript, and type-check runtime/lang/js (needs npm)
	$(JSTOOLS)/.bin/oxlint --deny-warnings
	$(JSTOOLS)/.bin/tsc --project runtime/lang
	$(JSTOOLS)/.bin/tsc --project runtime/lang/engine
	$(JSTOOLS)/.bin/tsc --project runtime/container/workerd

# The differential suite compares with the engine's version of Python.
REFERENCE_PATH := $(PATH):$(CURDIR)/bin/python314/bin

.PHONY: python314
python314: ## install Python 3.14 in bin/, unless it is on PATH (needs micromamba)
	@PATH="$(REFERENCE_PATH)" $${PERIGEE_APPS_PYTHON:-python3.14} --version >/dev/null 2>&1 || \
		micromamba create -y -q -p $(CURDIR)/bin/python314 -c conda-forge python=3.14 || \
		{ echo "make test-apps needs python3.14 on PATH, or micromamba to install it"; exit 1; }

.PHONY: test-apps
test-apps: bin/perigee python314 ## compare apps with workerd, Node.js, Deno and CPython (needs Node.js 26, and Python 3.14 or micromamba); QUICK=1 for a subset, APP=NAME for one, HOOKS=off or both for startup_hooks = false
	PATH="$(REFERENCE_PATH)" PERIGEE_SHARED_CODE=1 PERIGEE_APPS=$(CURDIR)/bin/perigee PERIGEE_APPS_QUICK=$(QUICK) PERIGEE_APPS_HOOKS=$(HOOKS) go test -count=1 -timeout 2h -run '^TestSampleAppsRespondTheSameOnPerigeeAsOnTheirOriginalRuntimes$$$(if $(APP),/^$(APP))' $(if $(V),-v) ./internal/test/apps

.PHONY: js-modules
js-modules: ## regenerate runtime/lang/modules/npm and the Unicode tables from the lock file (needs npm)
	npm ci --prefix runtime/lang/modules --ignore-scripts --no-audit --no-fund
	go run ./runtime/lang/modules runtime/lang/modules runtime/lang/modules/npm
	node runtime/lang/modules/unicode.mjs
