package spintoml

import "github.com/perigee-edge/perigee/internal/sys/strict"

const (
	unknownKey  strict.Rejected = "is not supported: docs/write/spin.md lists the supported keys"
	composition strict.Rejected = "is not supported, because components cannot be composed: build the code into one component"
)

// keys has a rule for every key of spin.toml.
var keys = strict.Table{
	"spin_manifest_version": strict.Accepted,
	"application": strict.Table{
		"name version description authors targets tool": strict.Accepted,

		"trigger": strict.Table{
			"http": strict.Table{"base": only("/", "is not supported: make it a part of each route"), "*": unknownKey},
			"*":    unknownKey,
		},
		"*": unknownKey,
	},
	"variables": strict.Table{"*": strict.Table{"description required default secret": strict.Accepted, "*": unknownKey}},
	"trigger": strict.Table{
		"http": triggerKeys,
		"*":    strict.Rejected("is not supported: use an HTTP trigger, and declare schedules and queues with [[on]] in perigee.toml"),
	},
	"component": strict.Table{"*": strict.Choice(keysOfComponent)},
	"*":         unknownKey,
}

var triggerKeys = strict.Table{
	"id":                      strict.Accepted,
	"route":                   onlyString("must be a path: for a private endpoint, set private = true in perigee.toml"),
	"component":               onlyString("must be a name: move the table to [component.NAME]"),
	"executor":                strict.Table{"type": only("http", "is not supported: build a component that exports wasi:http"), "*": unknownKey},
	"components dependencies": composition,
	"*":                       unknownKey,
}

var componentKeys = strict.Table{
	"variables environment exclude_files allowed_outbound_hosts key_value_stores sqlite_databases": strict.Accepted,
	"description targets tool dependencies_inherit_configuration":                                  strict.Accepted,

	"source":             onlyString("must be a local file: download the component, and name its path"),
	"files":              mountKeys,
	"build":              buildKeys,
	"profile":            strict.Ignored("the default profile is deployed"),
	"dependencies":       composition,
	"ai_models":          strict.Rejected("is not supported: call a model's HTTP API instead"),
	"allowed_http_hosts": strict.Rejected("is obsolete: list the hosts in allowed_outbound_hosts"),
	"*":                  unknownKey,
}

var (
	mountKeys = strict.Table{"source destination": strict.Accepted, "*": unknownKey}
	buildKeys = strict.Table{"command workdir watch": strict.Accepted, "*": unknownKey}
)

func keysOfComponent(value any) strict.Rule {
	if table, _ := value.(map[string]any); isFileServer(table["source"]) {
		return fileServerKeys
	}
	return componentKeys
}

func only(supported string, otherwise strict.Rejected) strict.Choice {
	return func(value any) strict.Rule {
		if value == supported {
			return strict.Accepted
		}
		return otherwise
	}
}

func onlyString(otherwise strict.Rejected) strict.Choice {
	return func(value any) strict.Rule {
		if _, ok := value.(string); ok {
			return strict.Accepted
		}
		return otherwise
	}
}
