# Targets for the dashboard, included by the Makefile. They need Node.js 26 and npm.

DASHBOARDTOOLS := cmd/perigee/dashboard/node_modules/.package-lock.json

$(DASHBOARDTOOLS): cmd/perigee/dashboard/package-lock.json
	npm ci --prefix cmd/perigee/dashboard --ignore-scripts --no-audit --no-fund

.PHONY: typecheck-dashboard
lint-js: typecheck-dashboard
typecheck-dashboard: $(DASHBOARDTOOLS) $(JSTOOLS)/.package-lock.json ## type-check the dashboard, as part of lint-js (needs npm)
	$(JSTOOLS)/.bin/tsc --project cmd/perigee/dashboard

.PHONY: dashboard-libs
dashboard-libs: $(DASHBOARDTOOLS) ## regenerate the dashboard's libraries and map from the lock file (needs npm)
	node cmd/perigee/dashboard/vendor.mjs

.PHONY: dashboard-image
dashboard-image: ## take a screenshot of a local cluster's dashboard for docs/img/dashboard.png (needs chromium and npm)
	PERIGEE_LONG=1 PERIGEE_SCREENSHOT=$(CURDIR)/docs/img/dashboard.png go test -vet=off -count=1 -run '^TestWritesDashboardScreenshotForReadme$$' -v ./cmd/perigee
