package startup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// RenderFile is the name of a Render blueprint.
const RenderFile = "render.yaml"

// blueprint is the content of render.yaml, or one of the sections that group its resources.
type blueprint struct {
	Services     []renderService
	EnvVarGroups []renderGroup `yaml:"envVarGroups"`

	Projects, Environments []blueprint
	Ungrouped              *blueprint
}

type renderService struct {
	Type, Name        string
	Runtime, Env      string           // Env is the former name of Runtime
	RootDir           string           `yaml:"rootDir"`
	BuildCommand      string           `yaml:"buildCommand"`
	StartCommand      string           `yaml:"startCommand"`
	PreDeployCommand  string           `yaml:"preDeployCommand"`
	InitialDeployHook string           `yaml:"initialDeployHook"`
	HealthCheckPath   string           `yaml:"healthCheckPath"`
	EnvVars           []renderVariable `yaml:"envVars"`
	IPAllowList       *[]renderSource  `yaml:"ipAllowList"`

	StaticPublishPath string `yaml:"staticPublishPath"`

	Image          struct{ URL string }
	DockerCommand  string `yaml:"dockerCommand"`
	DockerfilePath string `yaml:"dockerfilePath"`
	DockerContext  string `yaml:"dockerContext"`

	Disk            *renderDisk
	Routes, Headers any
}

type renderDisk struct {
	MountPath string `yaml:"mountPath"`
}

type renderSource struct{ Source string }

type renderGroup struct {
	Name    string
	EnvVars []renderVariable `yaml:"envVars"`
}

type renderVariable struct {
	Key       string
	Value     *string // nil if Render generates the value, asks for it, or takes it from another resource
	FromGroup string  `yaml:"fromGroup"`
}

// readRender reads the nearest render.yaml. It is at the top of a repository, and its services name their directories.
func (c *Config) readRender(dir string, o Options) error {
	for _, root := range o.Dirs {
		text, err := readOptional(root, RenderFile)
		if err != nil {
			return err
		}
		if text == nil {
			continue
		}

		var b blueprint
		err = yaml.Unmarshal(text, &b)
		if _, hasOtherShape := errors.AsType[*yaml.TypeError](err); err != nil && !hasOtherShape {
			return fmt.Errorf("%s: %w", filepath.Join(root, RenderFile), err)
		}

		b.flatten()
		if err != nil && len(b.Services) > 0 {
			c.addObstacle("source", "%s: %v", RenderFile, err)
		}
		b.Services = slices.DeleteFunc(b.Services, func(s renderService) bool {
			isDatastore := s.Type == "redis" || s.Type == "keyvalue"
			return isDatastore || s.Type == ""
		})
		b.Services = c.selectServices(b.Services, root, dir)
		c.addBlueprint(b, root, dir, o.Name)
		break
	}
	return nil
}

// selectServices returns the services of the project's directory, and records the directories of those below it.
func (c *Config) selectServices(services []renderService, root, dir string) (own []renderService) {
	for _, s := range services {
		below, err := filepath.Rel(dir, filepath.Join(root, filepath.FromSlash(s.RootDir)))
		switch {
		case err != nil || !filepath.IsLocal(below):
		case below == ".":
			own = append(own, s)
		case !slices.Contains(c.OtherDirs, filepath.ToSlash(below)):
			c.OtherDirs = append(c.OtherDirs, filepath.ToSlash(below))
		}
	}
	return own
}

// flatten moves the resources of all sections to the top level.
func (b *blueprint) flatten() {
	sections := slices.Concat(b.Projects, b.Environments)
	if b.Ungrouped != nil {
		sections = append(sections, *b.Ungrouped)
	}
	for _, section := range sections {
		section.flatten()
		b.Services = append(b.Services, section.Services...)
		b.EnvVarGroups = append(b.EnvVarGroups, section.EnvVarGroups...)
	}
}

// addBlueprint takes the service with the function's name, or else the public server.
func (c *Config) addBlueprint(b blueprint, root, dir, name string) {
	if len(b.Services) == 0 {
		return
	}
	slices.SortStableFunc(b.Services, func(x, y renderService) int { return cmp.Compare(x.rank(name), y.rank(name)) })
	for _, other := range b.Services[1:] {
		line := Line{RenderFile, other.Name, other.StartCommand}
		c.Processes = append(c.Processes, Command{Line: line, TakesRequests: other.isServer()})
	}

	s := b.Services[0]
	if c.Start.Text == "" {
		c.Image = s.image(root, dir)
		if s.StaticPublishPath != "" && cmp.Or(s.Runtime, s.Env) == "static" {
			c.PublishDir = locate(s.StaticPublishPath, root, dir)
		}
	}
	if c.Image != nil && c.Image.Context == "." {
		c.Dockerfile, c.imageCommand = c.Image.Dockerfile, c.Image.Line
	}
	c.offerStart(Line{RenderFile, s.Name, s.StartCommand})
	c.addRenderVariables(s.EnvVars, b.EnvVarGroups)
	if rivals := b.rivalsOf(s, name); len(rivals) > 1 {
		c.refuseRivals(rivals)
	} else {
		c.offerRelease(Line{RenderFile, "preDeployCommand", s.PreDeployCommand})
		c.addBuild(Line{RenderFile, "buildCommand", s.BuildCommand})
		c.offerHealth(RenderFile, s.HealthCheckPath)
	}

	switch {
	case s.Type != "web":
		c.Restriction = fmt.Sprintf("%s: the service %s is private (type: %s)", RenderFile, s.Name, s.Type)
	case s.IPAllowList != nil && !slices.Contains(*s.IPAllowList, renderSource{"0.0.0.0/0"}):
		c.Restriction = fmt.Sprintf("%s: the service %s admits only the addresses in ipAllowList", RenderFile, s.Name)
	}
	if s.Disk != nil {
		c.Volumes = append(c.Volumes, Volume{RenderFile, s.Disk.MountPath})
	}
	if s.InitialDeployHook != "" {
		c.addUnsupported("", "%s: initialDeployHook `%s` does not run: if this function has not had it yet, run it once with `perigee run`", RenderFile, s.InitialDeployHook)
	}
	if (s.Routes != nil || s.Headers != nil) && !hasRuleFile(dir) {
		c.addUnsupported("", "%s: the routes and headers of %s are not applied: if the site needs them, use _redirects and _headers (see docs/write/static-sites.md)", RenderFile, s.Name)
	}
}

// rivalsOf returns the servers that are as likely to be the function as s, including s.
func (b blueprint) rivalsOf(s renderService, name string) []renderService {
	return slices.DeleteFunc(slices.Clone(b.Services), func(other renderService) bool { return !other.isServer() || other.rank(name) != s.rank(name) })
}

// refuseRivals withholds what may differ among several services, such as those for staging and production.
func (c *Config) refuseRivals(rivals []renderService) {
	var names []string
	for _, s := range rivals {
		names = append(names, s.Name)
	}
	choice := fmt.Sprintf("%s has several services for this directory (%s): give the function the name of one", RenderFile, strings.Join(names, ", "))

	c.addObstacle("source", "%s", choice)
	if slices.ContainsFunc(rivals, func(s renderService) bool { return s.PreDeployCommand != "" }) {
		c.addObstacle("release", `%s, or set release in perigee.toml to its preDeployCommand, or to ""`, choice)
	}
	if slices.ContainsFunc(rivals, func(s renderService) bool { return len(s.EnvVars) > 0 }) {
		c.addObstacle("adopt.variables", "%s, or copy its variables to [env] in perigee.toml, and set adopt.variables = false", choice)
	}
	c.Variables = nil
}

// image returns nil for a service with one of Render's own runtimes.
func (s renderService) image(root, dir string) *Image {
	image := &Image{Line: Line{RenderFile, s.Name, s.DockerCommand}, Variables: map[string]string{}}
	switch runtime := cmp.Or(s.Runtime, s.Env); {
	case runtime == "image" && s.Image.URL != "":
		image.Reference = s.Image.URL
	case runtime == "docker":
		image.Dockerfile = locate(cmp.Or(s.DockerfilePath, "Dockerfile"), root, dir)
		image.Context = locate(s.DockerContext, root, dir)
	default:
		return nil
	}
	return image
}

// locate makes a path in a service relative to the project. Blueprints write them relative to either rootDir or the repository.
func locate(name, root, dir string) string {
	file := filepath.Join(dir, filepath.FromSlash(name))
	if _, err := os.Stat(file); err != nil && root != dir {
		file = filepath.Join(root, filepath.FromSlash(name))
	}
	relative, _ := filepath.Rel(dir, file) // both are absolute
	return filepath.ToSlash(relative)
}

// hasRuleFile reports whether a site has its rules in the form that Perigee reads.
func hasRuleFile(dir string) bool {
	return slices.ContainsFunc([]string{"_redirects", "_headers", "*/_redirects", "*/_headers"}, func(pattern string) bool {
		found, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
		return len(found) > 0
	})
}

func (s renderService) isServer() bool { return s.Type == "web" || s.Type == "pserv" }

// rank orders the services of one directory by how likely each is to be the function.
func (s renderService) rank(name string) int {
	switch {
	case name != "" && s.Name == name && s.isServer():
		return 0
	case s.Type == "web" && cmp.Or(s.Runtime, s.Env) != "static":
		return 1
	case s.Type == "pserv":
		return 2
	case s.Type == "web":
		return 3
	}
	return 4
}

func (c *Config) addRenderVariables(variables []renderVariable, groups []renderGroup) {
	for _, v := range variables {
		group := slices.IndexFunc(groups, func(g renderGroup) bool { return g.Name == v.FromGroup })
		switch {
		case v.FromGroup != "" && group >= 0:
			c.addRenderVariables(groups[group].EnvVars, nil)
		case v.FromGroup != "":
			c.addUnsupported("secrets", "%s: the variables of the group %s are only in Render's dashboard: list those that the app needs under secrets in perigee.toml", RenderFile, v.FromGroup)
		case v.Value != nil:
			c.addVariable(RenderFile, v.Key, *v.Value)
			if c.Image != nil && v.Key != "" {
				c.Image.Variables[v.Key] = *v.Value
			}
		default:
			c.addSecret(RenderFile, v.Key)
		}
	}
}
