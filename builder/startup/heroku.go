package startup

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Procfile is the name of the file that lists a project's processes.
const Procfile = "Procfile"

const appJSON = "app.json"

var procfileLinePattern = regexp.MustCompile(`(?m)^[ \t]*([\w-]+)[ \t]*:[ \t]*(\S.*?)[ \t\r]*$`)

func (c *Config) readProcfile(dir string) error {
	text, err := readOptional(dir, Procfile)
	for _, m := range procfileLinePattern.FindAllStringSubmatch(string(text), -1) {
		switch line := (Line{Procfile, m[1], m[2]}); line.Name {
		case "web":
			c.offerStart(line)
		case "release":
			c.offerRelease(line)
		default:
			c.Processes = append(c.Processes, Command{Line: line})
		}
	}
	return err
}

// readHerokuYML reads the file of Heroku's container stack.
func (c *Config) readHerokuYML(dir string) error {
	const file = "heroku.yml"
	text, err := readOptional(dir, file)
	if text == nil {
		return err
	}
	var h struct {
		Setup   struct{ Config map[string]string }
		Build   struct{ Docker map[string]any }
		Release struct{ Command any }
		Run     map[string]any
	}
	if err := yaml.Unmarshal(text, &h); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}

	if c.Start.Text == "" {
		c.Dockerfile = cmp.Or(c.Dockerfile, textOrField(h.Build.Docker["web"], "dockerfile"))
	}
	for _, name := range slices.Sorted(maps.Keys(h.Run)) {
		process := h.Run[name]
		if details, ok := process.(map[string]any); ok {
			process = details["command"]
		}
		if line := (Line{file, name, joinTexts(process, " ")}); name == "web" {
			c.offerStart(line)
		} else {
			c.Processes = append(c.Processes, Command{Line: line})
		}
	}
	c.offerRelease(Line{file, "release", joinTexts(h.Release.Command, " ")})
	for _, name := range slices.Sorted(maps.Keys(h.Setup.Config)) {
		c.addVariable(file, name, h.Setup.Config[name])
	}
	return nil
}

// addonSecrets are the variables that Heroku's own add-ons set.
var addonSecrets = map[string]string{"heroku-postgresql": "DATABASE_URL", "heroku-redis": "REDIS_URL"}

// readAppJSON ignores a file of another shape, because Expo and other tools use the same name.
func (c *Config) readAppJSON(dir string) {
	var app struct {
		Env     map[string]any
		Addons  []any
		Scripts struct{ Postdeploy any }
	}
	if strict.ReadJSONC(filepath.Join(dir, appJSON), &app) != nil {
		return
	}

	for _, name := range slices.Sorted(maps.Keys(app.Env)) {
		details, isObject := app.Env[name].(map[string]any)
		value := textOrField(app.Env[name], "value")
		switch {
		case details["generator"] != nil, isObject && details["value"] == nil && details["required"] != false:
			c.addSecret(appJSON, name)
		case value != "":
			c.addVariable(appJSON, name, value)
		}
	}

	for _, addon := range app.Addons {
		service, _, _ := strings.Cut(textOrField(addon, "plan"), ":")
		if secret := addonSecrets[service]; secret != "" {
			if details, _ := addon.(map[string]any); textOrField(details["as"], "") != "" {
				secret = textOrField(details["as"], "") + "_URL"
			}
			c.addSecret(appJSON, secret)
		} else {
			c.addUnsupported("secrets", "%s: the add-on %s is not provided: if the app needs it, list its variables under secrets in perigee.toml", appJSON, service)
		}
	}

	// Heroku runs this script only when it creates the app, so it may not be safe to repeat as a release command.
	if script := textOrField(app.Scripts.Postdeploy, "command"); script != "" {
		c.addUnsupported("", "%s: the postdeploy script `%s` does not run: if this function has not had it yet, run it once with `perigee run`", appJSON, script)
	}
}

// textOrField returns a value that is written either as a string, or as a field of an object.
func textOrField(value any, field string) string {
	if object, ok := value.(map[string]any); ok {
		value = object[field]
	}
	text, _ := value.(string)
	return text
}

func joinTexts(value any, separator string) string {
	return strings.Join(strict.TextsOf(value), separator)
}
