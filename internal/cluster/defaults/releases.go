package defaults

import (
	"fmt"
	"slices"
)

// Releases with a special role.
const (
	Oldest         = "0.3" // also stands for the releases before it
	LastUnrecorded = "0.4" // the last one whose revisions lack Manifest.Compatibility
	Current        = "0.10"
)

type release struct {
	name  string
	level uint32 // the feature level that nodes need to provide its defaults
}

// releases are the values of Manifest.Compatibility, oldest first. The builder provides the defaults of 0.3 and 0.4.
var releases = []release{{"0.3", 0}, {"0.4", 0}, {"0.5", 8}, {"0.6", 9}, {"0.7", 10}, {"0.8", 11}, {"0.9", 12}, {"0.10", 13}}

// rank orders releases. An unknown one is later than this program's.
func rank(name string) int {
	if i := slices.IndexFunc(releases, func(r release) bool { return r.name == name }); i >= 0 {
		return i
	}
	return len(releases)
}

// Check returns an error unless name is a known release.
func Check(name string) error {
	if rank(name) == len(releases) {
		return fmt.Errorf("unknown release %.20q: use one from %q, which includes earlier ones, to %q, or upgrade Perigee for a later one", name, Oldest, Current)
	}
	return nil
}

// Previous returns the release before the named one, or "".
func Previous(name string) string {
	if i := rank(name); i > 0 {
		return releases[i-1].name
	}
	return ""
}

// NewestAt returns the newest release whose defaults a node with this feature level provides.
func NewestAt(level uint32) (name string) {
	for _, r := range releases {
		if r.level <= level {
			name = r.name
		}
	}
	return name
}

// IsProvidedAt reports whether a node with this feature level provides the defaults of a release, which may be "".
func IsProvidedAt(name string, level uint32) bool {
	return name == "" || min(rank(name), rank(Current)) <= rank(NewestAt(level))
}
