package project

import "testing"

func TestStepsThatTheDeployReplacesGetNoWarning(t *testing.T) {
	expectStartup(t, startedWith("npm ci --omit=dev && node server.js"), `release="" []`)
	expectStartup(t, startedWith("npm install -g tool && node server.js"), "`npm install -g tool` does not run")

	const compiles = `{"scripts": {"start": "tsc && node dist/server.js"}}`
	expectStartup(t, files{"package.json": compiles, "src/server.ts": listeningServer}, `release="" []`)
	expectStartup(t, files{"package.json": compiles, "dist/server.js": listeningServer}, "`tsc` does not run")
}

func TestUnusablePreloadIsRefused(t *testing.T) {
	project := startedWith("node -r agent server.js")

	expectPacked(t, project, "refused", `"agent"`)
}
