// Package spintoml parses the manifest of a Spin application with one HTTP component, and refuses by name what Perigee
// does not support. Package project turns the result into a function.
package spintoml

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/spin"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// FileName is the name of Spin's manifest.
const FileName = "spin.toml"

// App is a Spin application.
type App struct {
	Name      string
	Routes    []string
	Variables map[string]Variable
	Component Component
	Build     string // one shell command, to run in the application's directory
	Source    string // the path of the component
	Warnings  []string

	Mounts       []Mount // the files that the component reads
	PublicMounts []Mount // the files of file servers; empty if there are Mounts
}

// Variable is a variable of the application. It is either required or has a default.
type Variable struct {
	Default  *string
	Required bool
	Secret   bool
}

// Component has the keys of [component.NAME] that need no conversion.
type Component struct {
	Variables   map[string]string // templates
	Environment map[string]string
	Hosts       []string `toml:"allowed_outbound_hosts"`
	Buckets     []string `toml:"key_value_stores"`
	Databases   []string `toml:"sqlite_databases"`
}

// Mount is an entry of a component's files.
type Mount struct {
	Source      string   // a file or a directory; without Destination, also a glob pattern
	Destination string   // the path in the guest; "" = the same as in the project
	Prefix      string   // the path of a file server's route, which precedes Destination
	Exclude     []string // glob patterns
}

type manifest struct {
	Application struct{ Name string }
	Variables   map[string]Variable
	Trigger     struct {
		HTTP []struct{ Route, Component string }
	}
	Component map[string]componentTable
}

type componentTable struct {
	Component
	Source       any
	Files        []any
	ExcludeFiles []string `toml:"exclude_files"`
	Build        struct {
		Command any
		Workdir string
	}
}

// Parse parses a manifest. Its errors and warnings start with file.
func Parse(file string, text []byte) (*App, error) {
	var document map[string]any
	if err := strict.DecodeThirdPartyTOML(file, text, &document); err != nil {
		return nil, err
	}
	if document["spin_manifest_version"] != int64(2) {
		return nil, fmt.Errorf("%s: only spin_manifest_version = 2 is supported: convert the file with `spin doctor`", file)
	}
	warnings, err := strict.CheckKeys(file, document, keys)
	if err != nil {
		return nil, err
	}

	var m manifest
	if err := strict.DecodeThirdPartyTOML(file, text, &m); err != nil {
		return nil, err
	}
	app, err := m.app()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	app.Warnings = warnings
	return app, nil
}

func (m *manifest) app() (app *App, err error) {
	app = &App{Name: m.Application.Name, Variables: m.Variables}
	if err := m.addComponents(app); err != nil {
		return nil, err
	}

	for _, t := range m.Trigger.HTTP {
		if err := spin.CheckRoute(t.Route); err != nil {
			return nil, err
		}

		switch c := m.Component[t.Component]; {
		case c.Source == nil:
			return nil, fmt.Errorf("trigger.http names the component %q, which has no source: set it in [component.%[1]s]", t.Component)
		case isFileServer(c.Source):
			if err := app.addFileServer(c, t.Route); err != nil {
				return nil, err
			}
		default:
			app.Routes = append(app.Routes, t.Route)
		}
	}

	switch {
	case len(app.Routes) == 0:
		return nil, errors.New("no [[trigger.http]] runs a component of the application: add one, or see docs/write/static-sites.md")
	case len(app.Mounts) > 0 && len(app.PublicMounts) > 0:
		return nil, errors.New("a function's files are either all private or all public, but both the component and the file server have files: embed the component's files in it, or deploy the others as a static site")
	}
	return app, app.checkVariables()
}

// addComponents adds the application's own component, and the build commands of all.
func (m *manifest) addComponents(app *App) error {
	var own, commands []string
	for _, name := range slices.Sorted(maps.Keys(m.Component)) {
		c := m.Component[name]
		steps, err := buildCommands(c.Build.Command, c.Build.Workdir)
		if err == nil && !isFileServer(c.Source) {
			own = append(own, name)
			app.Component = c.Component
			app.Source, _ = c.Source.(string)
			app.Mounts, err = c.mounts()
		}
		if err != nil {
			return fmt.Errorf("component.%s.%w", name, err)
		}
		commands = append(commands, steps...)
	}

	if len(own) > 1 {
		return fmt.Errorf("a function has one component, but the application has %s: give each a directory with its own %s", strings.Join(own, ", "), FileName)
	}
	app.Build = joinCommands(commands)
	return nil
}

// buildCommands converts a command or a list of commands to ones that run in the application's directory.
func buildCommands(command any, workdir string) (steps []string, _ error) {
	for _, item := range strict.ListOf(command) {
		step, ok := item.(string)
		if !ok {
			return nil, errors.New("build.command must be a string or a list of strings")
		}
		if workdir != "" {
			step = "cd " + shellQuote(workdir) + " || exit; " + step
		}
		steps = append(steps, step)
	}
	return steps, nil
}

// joinCommands gives each command a shell of its own, as Spin does, and stops at the first failure.
func joinCommands(commands []string) string {
	if len(commands) == 1 {
		return commands[0]
	}

	var shells []string
	for _, command := range commands {
		shells = append(shells, "sh -c "+shellQuote(command))
	}
	return strings.Join(shells, " && ")
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

func (c componentTable) mounts() (mounts []Mount, _ error) {
	for i, entry := range c.Files {
		m := Mount{Exclude: c.ExcludeFiles}
		table, isTable := entry.(map[string]any)
		if isTable {
			entry = table["source"]
			m.Destination, _ = table["destination"].(string)
		}
		m.Source, _ = entry.(string)

		if m.Source == "" || (isTable && m.Destination == "") {
			return nil, fmt.Errorf("files[%d] must be a pattern, or a table with source and destination", i)
		}
		mounts = append(mounts, m)
	}
	return mounts, nil
}

func (a *App) checkVariables() error {
	for _, name := range slices.Sorted(maps.Keys(a.Variables)) {
		if err := spin.CheckName(name); err != nil {
			return err
		}
		if v := a.Variables[name]; v.Required == (v.Default != nil) {
			return fmt.Errorf("variables.%s must have either a default or required = true", name)
		}
	}

	checkDeclared := func(name string) (string, error) {
		if _, ok := a.Variables[name]; !ok {
			return "", fmt.Errorf("%q is not declared: add it to [variables]", name)
		}
		return "", nil
	}
	for _, name := range slices.Sorted(maps.Keys(a.Component.Variables)) {
		if err := spin.CheckName(name); err != nil {
			return err
		}
		if _, err := spin.Expand(a.Component.Variables[name], checkDeclared); err != nil {
			return fmt.Errorf("the component's variable %s: %w", name, err)
		}
	}
	return nil
}
