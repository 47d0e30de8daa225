// Package startup finds how a project starts on the platform that it was written for. It reads the files of Heroku, Render,
// Fly, Railway and App Engine, a Dockerfile, and the scripts of package.json or deno.json.
//
// The package only reports what the files say, and runs nothing. Package project decides what applies to a function.
package startup

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Config is what a project's files say about running it.
type Config struct {
	Start     Command   // the command of the public server; zero = none
	Release   Line      // the command that runs before a new version serves; zero = none
	Build     []Line    // the commands of the platform's build, one in each
	Processes []Command // workers, scheduled jobs and further servers
	Health    Line      // the path of the health check; zero = none
	Image     *Image    // nil unless the platform runs the server from a container image
	OtherDirs []string  // the directories below the project that have services of their own, with slashes
	Volumes   []Volume
	MemoryMiB int // of the server's machine; 0 = not declared

	PublishDir string // the only directory that a static site publishes, relative to the project; "" = none
	Dockerfile string // the one that builds the server's image, if it exists; "" = none applies

	// A command is optional if it is for an image, Railway or App Engine. Script is the start script, which applies otherwise.
	StartIsOptional, ReleaseIsOptional bool
	Script                             Command

	Secrets   []Variable // variables whose values the platform generates or asks for
	Variables []Variable // variables whose values are in the files

	ToolVersions map[string]string // the variables that select a runtime, such as NODE_VERSION

	Restriction string    // says which setting keeps the server from being public; "" = none
	Schedule    string    // says which scheduled jobs would not run; "" = none
	Unsupported []Setting // the other settings that change how the app behaves
	Obstacles   []Setting // the reasons why the other fields may not describe the server
	Err         error     // why a file could not be read; the other fields describe the remaining files

	scripts      scripts
	imageCommand Line // replaces the command of Dockerfile
}

// Line is a command line in one of the files.
type Line struct {
	File string // such as "Procfile"
	Name string // of the process, service or script
	Text string
}

// Image is a service that runs from a finished image, or from the one that a Dockerfile builds.
type Image struct {
	Line // Text replaces the image's entry point and command; "" = keep them

	Reference           string // "" = build Dockerfile
	Dockerfile, Context string // relative to the project and with slashes

	Variables map[string]string // all those with a value, including PORT
}

// Variable is an environment variable in one of the files. A secret has no Value.
type Variable struct{ File, Name, Value string }

// Volume is a directory that the platform keeps on a disk.
type Volume struct{ File, Path string }

// Setting is a part of a file that does not apply to a function.
type Setting struct {
	Message    string
	ReplacedBy string // the key of perigee.toml that Message recommends, or ""
}

// Options describe the function that a project becomes.
type Options struct {
	Name string // selects among several services in one directory; may be empty
	Port string // the value of $PORT

	SkipsOptionalCommands bool

	Dirs []string // the project's directory and its parents, up to the top of the repository
}

// Read reads the files of the project in an absolute directory. If several name a command, the first of the Procfile,
// render.yaml, fly.toml, heroku.yml, Railway's file, app.yaml, the Dockerfile, nixpacks.toml and the scripts applies.
func Read(dir string, o Options) *Config {
	c := &Config{scripts: readScripts(dir), ToolVersions: map[string]string{}}
	c.Err = errors.Join(c.readProcfile(dir), c.readRender(dir, o), c.readFly(dir))
	c.readAppJSON(dir)
	c.readOptionalCommands(dir, o)
	c.addBuild(c.scripts.byName[herokuBuildScript])

	c.Script.Line = c.scripts.startLine()
	c.offerStart(c.Script.Line)
	c.Script.resolve(c.scripts, o.Port)
	c.Start.resolve(c.scripts, o.Port)
	for i := range c.Processes {
		c.Processes[i].resolve(c.scripts, o.Port)
	}
	return c
}

func (c *Config) readOptionalCommands(dir string, o Options) {
	start, release := c.Start.Line, c.Release
	c.offerStart(c.imageCommand)
	if err := errors.Join(c.readHerokuYML(dir), c.readRailway(dir), c.readAppEngine(dir), c.readDockerfile(dir), c.readNixpacks(dir)); err != nil {
		c.addObstacle("source", "cannot tell how the server starts: %v", err)
	}

	if o.SkipsOptionalCommands {
		c.Start.Line, c.Release = start, release
	}
	c.StartIsOptional, c.ReleaseIsOptional = c.Start.Line != start, c.Release != release
}

func (c *Config) offerStart(line Line) {
	if c.Start.Text == "" && line.Text != "" {
		c.Start.Line = line
	}
}

func (c *Config) offerRelease(line Line) {
	if c.Release.Text == "" && line.Text != "" {
		c.Release = line
	}
}

func (c *Config) addBuild(line Line) {
	for _, s := range splitSteps(line.Text, "") {
		c.Build = append(c.Build, Line{line.File, line.Name, s.text})
	}
}

// offerHealth drops the query, which the key health cannot have.
func (c *Config) offerHealth(file, target string) {
	if target, _, _ = strings.Cut(target, "?"); c.Health.Text == "" && target != "" {
		c.Health = Line{File: file, Text: "/" + strings.TrimLeft(target, "/")}
	}
}

func (c *Config) addSecret(file, name string) {
	if name != "" && !slices.ContainsFunc(c.Secrets, func(v Variable) bool { return v.Name == name }) {
		c.Secrets = append(c.Secrets, Variable{File: file, Name: name})
	}
}

// platformVariables configure the other platform's build or its processes, and mean nothing to a function.
var platformVariables = []string{
	"PORT", "HOST", "WEB_CONCURRENCY", "NODE_VERSION", "BUN_VERSION", "PYTHON_VERSION", "POETRY_VERSION", "UV_VERSION", "GO_VERSION",
	"PYTHONUNBUFFERED", "SKIP_INSTALL_DEPS", "NPM_CONFIG_PRODUCTION", "DISABLE_COLLECTSTATIC",
}

func (c *Config) addVariable(file, name, value string) {
	if strings.HasSuffix(name, "_VERSION") {
		c.ToolVersions[name] = value
	}

	isDefault := name == "NODE_ENV" && value == "production"
	if name != "" && !isDefault && !slices.Contains(platformVariables, name) {
		c.Variables = append(c.Variables, Variable{file, name, value})
	}
}

// HasVariable reports whether one of the files gives a variable a value.
func (c *Config) HasVariable(name string) bool {
	return slices.ContainsFunc(c.Variables, func(v Variable) bool { return v.Name == name })
}

func (c *Config) addUnsupported(replacedBy, format string, args ...any) {
	c.Unsupported = append(c.Unsupported, Setting{fmt.Sprintf(format, args...), replacedBy})
}

func (c *Config) addObstacle(replacedBy, format string, args ...any) {
	c.Obstacles = append(c.Obstacles, Setting{fmt.Sprintf(format, args...), replacedBy})
}

// readOptional returns nil for a file that does not exist.
func readOptional(dir, name string) ([]byte, error) {
	text, err := strict.ReadThirdPartyConfig(filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return text, err
}
