package main

import (
	"runtime/debug"
	"testing"
)

func TestBuildOriginNamesCommitOrTagFromBuildInfo(t *testing.T) {
	const revision = "0123456789abcdef0123456789abcdef01234567"
	module := func(version string, settings ...debug.BuildSetting) *debug.BuildInfo {
		return &debug.BuildInfo{Main: debug.Module{Version: version}, Settings: settings}
	}
	clone := debug.BuildSetting{Key: "vcs.revision", Value: revision}
	for info, want := range map[*debug.BuildInfo]string{
		nil:                     "commit unknown",
		module("(devel)"):       "commit unknown",
		module("v0.2.0"):        "tag v0.2.0",
		module("v0.2.0", clone): "commit 0123456789ab",
		module("v0.0.0-20260102030405-0123456789ab"):                                     "commit 0123456789ab",
		module("v0.2.1-0.20260102030405-0123456789ab"):                                   "commit 0123456789ab",
		module("(devel)", clone, debug.BuildSetting{Key: "vcs.modified", Value: "true"}): "commit 0123456789ab-dirty",
	} {
		if got := buildOrigin(info); got != want {
			t.Errorf("buildOrigin(%v) = %q, want %q", info, got, want)
		}
	}
}
