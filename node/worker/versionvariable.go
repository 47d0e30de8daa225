package worker

import (
	"encoding/json"
	"maps"

	"github.com/perigee-edge/perigee"
)

// withVersionVariable adds the value of a Worker's version_metadata binding to its variables. The build cannot compile it
// into the program, because the revision does not exist yet.
func withVersionVariable(env map[string]string, rev *perigee.Revision) map[string]string {
	name := rev.Manifest.VersionVariable
	if name == "" {
		return env
	}

	value, _ := json.Marshal(map[string]string{ // strings always encode
		"id":        string(rev.ID),
		"tag":       "",
		"timestamp": rev.Created.UTC().Format("2006-01-02T15:04:05.000Z"),
	})
	all := map[string]string{}
	maps.Copy(all, env) // env may belong to the manifest, which is immutable
	all[name] = string(value)
	return all
}
