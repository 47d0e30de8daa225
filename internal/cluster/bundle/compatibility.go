package bundle

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
)

// This file finds the release whose defaults a revision has (see package defaults).

const featureLevelOf03 = 6

// CompatibilityOf returns the release of a revision, or "" if only its bundle can tell.
func CompatibilityOf(rev *perigee.Revision) string {
	m := WithoutCompatibilityComment(rev.Manifest)
	switch {
	case m.Compatibility != "":
		return m.Compatibility
	case m.Placement.Near == "", // earlier releases stored "client" for a missing key
		rev.Commit != "", rev.Message != "", m.QueueExemptions != nil, UnsupportedManifestKey(&m, featureLevelOf03) != "":
		return defaults.LastUnrecorded
	}
	return ""
}

// Compatibility returns the release of a revision for which CompatibilityOf has none. It looks for a part of the guest
// library that 0.4 added and put into every bundle of that language. A module without such a library counts as 0.3. If
// 0.4 deployed it, it sets near and has no release command, so the defaults of both releases agree.
func (b *Bundle) Compatibility() (string, error) {
	is04 := bytes.Contains(b.Wasm, []byte("perigee_watches_client"))
	if b.Source != nil {
		script, err := fs.ReadFile(b.Source, "source.js")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		_, err = fs.Stat(b.Source, "runtime/_perigee/command.py")
		is04 = err == nil || bytes.Contains(script, []byte("function dropAddedAddress("))
	}
	if is04 {
		return defaults.LastUnrecorded, nil
	}
	return defaults.Oldest, nil
}

const compatibilityComment = " # perigee:compatibility="

// WithCompatibilityComment repeats the release as a comment in the build command, which nodes never run. A node before
// 0.5 stores Compatibility but omits it from its answers, so the next deploy through that node would lose it.
func WithCompatibilityComment(m perigee.Manifest) perigee.Manifest {
	if build := m.Build + compatibilityComment + m.Compatibility; len(build) <= maxBuildCommandBytes {
		m.Build = build
	}
	return m
}

// WithoutCompatibilityComment reverses WithCompatibilityComment.
func WithoutCompatibilityComment(m perigee.Manifest) perigee.Manifest {
	build, release, _ := strings.Cut(m.Build, compatibilityComment)
	m.Build, m.Compatibility = build, cmp.Or(m.Compatibility, release)
	return m
}
