package worker

import (
	"encoding/json"
	"maps"
	"runtime"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// withNodeVariables adds the variables that a build cannot know: the function's address, which depends on the cluster, and
// the value of a Worker's version_metadata binding, which describes the revision.
func withNodeVariables(env map[string]string, rev *perigee.Revision, b *bundle.Bundle, v *perigee.View) map[string]string {
	all := map[string]string{}
	if !imageSets(b, manifest.URLVariable) {
		all[manifest.URLVariable] = manifest.OwnURL(&rev.Manifest, v)
	}
	maps.Copy(all, env) // env may belong to the manifest, which is immutable

	if name := rev.Manifest.VersionVariable; name != "" {
		value, _ := json.Marshal(map[string]string{ // strings always encode
			"id":        string(rev.ID),
			"tag":       "",
			"timestamp": rev.Created.UTC().Format("2006-01-02T15:04:05.000Z"),
		})
		all[name] = string(value)
	}
	return all
}

// imageSets reports whether the image of a container has a value for a variable.
func imageSets(b *bundle.Bundle, name string) bool {
	return slices.ContainsFunc(b.Processes[runtime.GOARCH].Env, func(pair string) bool { return strings.HasPrefix(pair, name+"=") })
}
