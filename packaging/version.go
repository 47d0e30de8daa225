package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// version identifies the source of a release.
type version struct {
	number string    // perigee.Version
	commit string    // abbreviated hash, followed by "-dirty" if tracked files have changed
	time   time.Time // the time of the commit
	tagged string    // abbreviated hash of the commit with the tag of number; "" = not released yet
}

var versionConstant = regexp.MustCompile(`(?m)^const Version = "(.+)"$`)

// readVersion describes the repository in the working directory.
func readVersion() (v version, err error) {
	source, err := os.ReadFile("perigee.go")
	if err != nil {
		return v, err
	}
	match := versionConstant.FindSubmatch(source)
	if match == nil {
		return v, errors.New("perigee.go does not declare the constant Version")
	}
	v.number = string(match[1])
	if v.commit, err = git("describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"); err != nil {
		return v, fmt.Errorf("a release must be built in a Git clone: %w", err)
	}
	seconds, err := git("log", "-1", "--no-show-signature", "--format=%ct")
	if err != nil {
		return v, err
	}
	unix, err := strconv.ParseInt(seconds, 10, 64)
	v.time = time.Unix(unix, 0).UTC()
	v.tagged, _ = git("rev-parse", "--verify", "--quiet", "--short=12", "refs/tags/v"+v.number+"^{commit}") // fails without the tag
	return v, err
}

func git(args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w", args[0], err)
	}
	return strings.TrimSpace(string(out)), nil
}

// debianVersion returns the plain number for the tagged commit. Other commits get a suffix that dpkg sorts by time,
// before the release if the tag does not exist yet and after it otherwise.
func (v version) debianVersion() string {
	snapshot := "git" + v.time.Format("20060102150405") + "." + strings.ReplaceAll(v.commit, "-", ".")
	number := strings.ReplaceAll(v.number, "-", "~") // a prerelease, such as 1.0.0-rc1
	switch v.tagged {
	case v.commit:
		return number
	case "":
		return number + "~" + snapshot
	}
	return number + "+" + snapshot
}

// fileVersion returns the version in file names and image tags, which cannot contain "~" or "+".
func (v version) fileVersion() string {
	return strings.NewReplacer("~", "-", "+", "-").Replace(v.debianVersion())
}
