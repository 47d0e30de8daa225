# Targets for the JavaScript layer, included by the Makefile. They need Node.js 20.19 or later and npm.

JSTOOLS := internal/source/node_modules

$(JSTOOLS)/.package-lock.json: internal/source/package-lock.json
	npm ci --prefix internal/source --ignore-scripts --no-audit --no-fund

.PHONY: lint-js
lint-js: $(JSTOOLS)/.package-lock.json ## lint JavaScript and TypeScript, and type-check internal/source/js (needs npm)
	$(JSTOOLS)/.bin/oxlint --deny-warnings
	$(JSTOOLS)/.bin/tsc --project internal/source
