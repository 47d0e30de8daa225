package source

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestBundlerResolvesImportsLikeNodeJS(t *testing.T) {
	need.LongOrRace(t)
	packages := map[string]string{
		"node_modules/dual/package.json": `{"exports": {"node": "./node.js", "default": "./web.js"}}`,
		"node_modules/dual/node.js":      "console.log('node build')",
		"node_modules/dual/web.js":       "console.log('web build')",
		"node_modules/express/index.js":  "module.exports = () => {}",
		"node_modules/events/index.js":   "console.log('events from npm')",
		"node_modules/orm/index.js":      "exports.load = () => [require('driver'), require('./addon.node'), require('dgram')]",
		"node_modules/orm/addon.node":    "\x7fELF",
		"main.ts":                        "import '@nestjs/core'",
		"dist/server.js":                 "export { spawn } from 'node:child_process'",
	}
	for _, c := range []struct{ name, entry, script, err string }{
		{name: "Worker", entry: "import 'dual'; export const handler = () => {}; export default { fetch: handler }", script: "web build"},
		{name: "Lambda", entry: "import 'dual'; export const handler = () => {}", script: "node build"},
		{name: "server", entry: "require('dual'); require('http').createServer().listen(80)", script: "node build"},
		{name: "exported server", entry: "import 'dual'; import express from 'express'; export default express()", script: "node build"},
		{name: "built-in before package", entry: "require('events')", script: "js/node/events.ts"},
		{name: "package by trailing slash", entry: "require('events/')", script: "events from npm"},
		{name: "optional dependency", entry: "import 'orm'", script: "Cannot find module 'driver'"},
		{name: "native addon", entry: "import 'orm'", script: "addon.node is a native addon"},
		{name: "unsupported in a package", entry: "import 'orm'", script: "node:dgram is not supported"},
		{name: "unsupported in build output", entry: "export * from './dist/server.js'", script: "node:child_process is not supported"},
		{name: "unsupported in the project", entry: "import 'node:child_process'", err: "node:child_process is not supported"},
		{name: "missing dependency", entry: "require('driver')", err: `Could not resolve "driver"`},
		{name: "NestJS source", entry: "import './main.ts'", err: "run nest build"},
		{name: "createRequire", entry: "import { createRequire } from 'module'; const require = createRequire(import.meta.url); require('dual')", script: "web build"},
	} {
		t.Run(c.name, func(t *testing.T) {
			packages["app.js"] = c.entry
			p, err := Bundle(write(t, packages), "app.js", Options{})
			if (err != nil) != (c.err != "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
				t.Fatalf("got error %v, want %q", err, c.err)
			}
			if err == nil && !strings.Contains(string(p.Files[scriptName]), c.script) {
				t.Errorf("the script does not contain %q", c.script)
			}
		})
	}
}

func TestBundlerDefinesDirnameAndImportMetaOnlyIfScriptUsesThem(t *testing.T) {
	const meta = `var import$meta = { url: "file:///a%20b/c.js", dirname: "/a b", filename: "/a b/c.js", main: false };`
	for text, want := range map[string]string{
		"f(__dirname)":                          `var __dirname = "/a b";f(__dirname)`,
		"#!/usr/bin/env node\nf(__filename)":    "var __filename = \"/a b/c.js\";//#!/usr/bin/env node\nf(__filename)",
		"const __dirname = f(import.meta.url)":  meta + "const __dirname = f(import$meta.url)",
		"f('import.meta.url', import.meta.url)": meta + "f('import.meta.url', import$meta.url)",
		"f('__dirname') // import.meta.url":     "f('__dirname') // import.meta.url",
	} {
		if got := declareModuleLocation(text, "/a b/c.js", false, esbuild.LoaderJS, nil); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}

func TestDataFilesAreBundledOnlyIfListedUnderInclude(t *testing.T) {
	dir := write(t, map[string]string{
		"app.js": "require('fs')", "views/a/page.ejs": "", "views/.env": "", "views/.git/config": "", "unlisted.txt": "",
		"large.bin": strings.Repeat("x", MaxIncludedBytes+1),
	})
	p, err := Bundle(dir, "app.js", Options{Include: []string{"views"}})
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"/views/a/page.ejs": true, "/views/.env": false, "/views/.git/config": false, "/unlisted.txt": false} {
		embedded := strings.Contains(string(p.Files[scriptName]), name)
		watched := slices.ContainsFunc(p.Inputs, func(file string) bool { return strings.HasSuffix(file, name) })
		if embedded != want || watched != want {
			t.Errorf("%s: embedded %v and watched %v, want %v", name, embedded, watched, want)
		}
	}

	outside := filepath.Join(write(t, map[string]string{"secret": ""}), "secret")
	if err := os.Symlink(outside, filepath.Join(dir, "views", "link")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"views": "outside of the project", "large.bin": "exceed 16 MiB", "missing": "include missing"} {
		if _, err := Bundle(dir, "app.js", Options{Include: []string{name}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("include %s: got error %v, want %q", name, err, want)
		}
	}
}

func TestFailedBuildOfNodeJSServerForV8NamesTheCause(t *testing.T) {
	dir := write(t, map[string]string{
		"app.js":                             "import { load } from '@nestjs/core'; export default load",
		"node_modules/@nestjs/core/index.js": "export const load = () => import('@nestjs/microservices')",
	})
	_, err := Bundle(dir, "app.js", Options{V8: &Compatibility{}})
	if err == nil || !strings.Contains(err.Error(), "V8 runs no Node.js server") {
		t.Errorf("the error does not name the cause: %v", err)
	}
}

func TestIgnoredImportIsReportedOnlyInHandwrittenCode(t *testing.T) {
	dir := write(t, map[string]string{
		"app.js":                         "import 'pure'",
		".output/server/index.mjs":       "import 'pure'",
		"node_modules/pure/index.js":     "export const one = 1",
		"node_modules/pure/package.json": `{"sideEffects": false}`,
	})
	for entry, want := range map[string]int{"app.js": 1, ".output/server/index.mjs": 0} {
		p, err := Bundle(dir, entry, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if len(p.Notes) != want {
			t.Errorf("%s: got the warnings %q, want %d", entry, p.Notes, want)
		}
	}
}
