package startup

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// readAppEngine ignores a file without a runtime, because Kubernetes and other tools use the same name.
func (c *Config) readAppEngine(dir string) error {
	const file = "app.yaml"
	text, err := readOptional(dir, file)
	var app struct {
		Runtime, Entrypoint string
		Variables           map[string]string `yaml:"env_variables"`
		Includes            []string
	}
	invalid := yaml.Unmarshal(text, &app)
	if app.Runtime == "" {
		return err
	}
	if invalid != nil {
		return fmt.Errorf("%s: %w", file, invalid)
	}

	c.offerStart(Line{file, "entrypoint", strings.TrimSpace(app.Entrypoint)})
	for _, name := range slices.Sorted(maps.Keys(app.Variables)) {
		c.addVariable(file, name, app.Variables[name])
	}
	if len(app.Includes) > 0 {
		c.addObstacle("secrets", "%s: the variables in %s are not applied: list those that the app needs under secrets in perigee.toml, or set secrets = []",
			file, strings.Join(app.Includes, ", "))
	}

	text, err = readOptional(dir, "cron.yaml")
	var jobs struct{ Cron []any }
	if yaml.Unmarshal(text, &jobs) != nil || len(jobs.Cron) > 0 {
		c.Schedule = "the jobs of cron.yaml would never run, and any client could call them with the header X-Appengine-Cron"
	}
	return err
}
