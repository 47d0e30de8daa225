package main

import (
	"testing"
	"time"
)

func TestDebianAndFileVersionsFollowGitTag(t *testing.T) {
	for _, c := range []struct{ number, commit, tagged, debian, file string }{
		{"0.2.0", "abc", "abc", "0.2.0", "0.2.0"},
		{"1.0.0-rc1", "abc", "abc", "1.0.0~rc1", "1.0.0-rc1"},
		{"0.2.0", "abc", "", "0.2.0~git20260102030405.abc", "0.2.0-git20260102030405.abc"},
		{"0.2.0", "def", "abc", "0.2.0+git20260102030405.def", "0.2.0-git20260102030405.def"},
		{"0.2.0", "abc-dirty", "abc", "0.2.0+git20260102030405.abc.dirty", "0.2.0-git20260102030405.abc.dirty"},
	} {
		v := version{number: c.number, commit: c.commit, tagged: c.tagged, time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
		if v.debianVersion() != c.debian || v.fileVersion() != c.file {
			t.Errorf("%+v has the names %s and %s, want %s and %s", v, v.debianVersion(), v.fileVersion(), c.debian, c.file)
		}
	}
}
