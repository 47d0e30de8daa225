package engine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
)

// A program with runtime = "v8" has a second script for workerd in V8Dir, with its source map and its WebAssembly modules.
const (
	V8Dir          = "v8"
	V8Script       = V8Dir + "/" + bundledScriptName
	V8SettingsFile = V8Dir + "/settings.json"
)

// V8Settings is what the build tells the node about that script.
type V8Settings struct {
	CompatibilityDate  string   `json:"compatibility_date"`
	CompatibilityFlags []string `json:"compatibility_flags"`
	UniqueIDs          bool     `json:"unique_ids,omitempty"` // it creates unique IDs of Durable Objects

	// JoinsSockets says that it can hand the WebSockets of Durable Objects over to the node, unlike a script of release 0.7.
	JoinsSockets bool `json:"joins_sockets,omitempty"`

	// LimitsTimers says that the program was written for Workers, which end timers with their request, and that its author has
	// not set wrangler.late_calls. It is nil in bundles from before 0.10; see LimitsTimers.
	LimitsTimers *bool `json:"limits_timers,omitempty"`
}

// ReadV8Settings reads a program's V8SettingsFile.
func ReadV8Settings(program fs.FS) (s V8Settings, _ error) {
	text, err := fs.ReadFile(program, V8SettingsFile)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		return s, fmt.Errorf(`the bundle was not built for runtime = "v8" (%w): deploy the project again`, err)
	}
	return s, nil
}

// wranglerModule is in the WebAssembly script of every project with a Wrangler configuration that releases 0.8 and 0.9 have built,
// and of no other. The source map always names it, whereas the script may have lost its comments.
const wranglerModule = `"perigee:js/platform/status-text.ts"`

// LimitsTimers returns V8Settings.LimitsTimers for a program of any release.
func LimitsTimers(program fs.FS) bool {
	settings, _ := ReadV8Settings(program) // such a program does not load
	if settings.LimitsTimers != nil {
		return *settings.LimitsTimers
	}

	// Release 0.7 canceled the timers of every program with their request.
	if !settings.JoinsSockets {
		return true
	}

	sourceMap, _ := fs.ReadFile(program, sourceMapFileName) // without one, nothing is known
	return bytes.Contains(sourceMap, []byte(wranglerModule))
}
