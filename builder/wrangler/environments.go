package wrangler

import (
	"cmp"
	"maps"
	"slices"
)

// Environments returns the name at the top level of the configuration in a directory, and its environments. A
// configuration that a build generated has only one environment's keys, but records these names.
func Environments(dir string) (name string, environments []string, err error) {
	file, _, err := followRedirect(dir)
	if err != nil {
		return "", nil, err
	}
	keys, err := readConfigFile(file)
	if err != nil {
		return "", nil, err
	}
	sections, _ := keys["env"].(map[string]any)
	environments = slices.Collect(maps.Keys(sections))
	recorded, _ := keys["definedEnvironments"].([]any)
	for _, value := range append(recorded, keys["targetEnvironment"]) {
		if name, _ := value.(string); name != "" {
			environments = append(environments, name)
		}
	}
	slices.Sort(environments)
	return topLevelName(keys), slices.Compact(environments), nil
}

func topLevelName(keys map[string]any) string {
	original, _ := keys["topLevelName"].(string)
	name, _ := keys["name"].(string)
	return cmp.Or(original, name)
}

// inheritsTriggers reports whether an environment's section takes its triggers from the top level.
func inheritsTriggers(keys map[string]any, environment string) bool {
	sections, _ := keys["env"].(map[string]any)
	section, ok := sections[environment].(map[string]any)
	return ok && section["triggers"] == nil
}
