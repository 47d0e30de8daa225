package startup

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const flyFile = "fly.toml"

type flyConfig struct {
	Env       map[string]any
	Processes any // a table; earlier versions of flyctl wrote an empty list
	Deploy    struct {
		ReleaseCommand string `toml:"release_command"`
	}
	Build        struct{ Image, Builder, Dockerfile string }
	Experimental struct{ Entrypoint, Cmd, Exec any }
	HTTPService  *flyService `toml:"http_service"`
	Services     []flyService
	Files        []struct {
		GuestPath string `toml:"guest_path"`
	}
	Mounts, Statics, Checks any
	VM, Compute             any // the same tables under two names
}

type flyService struct {
	Processes []string
	Ports     []any

	InternalPort any `toml:"internal_port"`
	Checks       any
	HTTPChecks   any `toml:"http_checks"`
}

// readFly finds no secrets, because Fly keeps even their names outside the project.
func (c *Config) readFly(dir string) error {
	text, err := readOptional(dir, flyFile)
	if text == nil {
		return err
	}
	var f flyConfig
	if err := strict.DecodeThirdPartyTOML(flyFile, text, &f); err != nil {
		return err
	}

	public := slices.DeleteFunc(f.Services, func(s flyService) bool { return len(s.Ports) == 0 })
	if f.HTTPService != nil {
		public = slices.Insert(public, 0, *f.HTTPService)
	}
	if len(public) == 0 && c.Restriction == "" {
		c.Restriction = flyFile + ": the app is private, because it has neither http_service nor services with ports"
	}

	if c.Start.Text == "" && c.Image == nil {
		c.addFlyImage(f)
	}

	server := "app" // Fly's default process group
	if len(public) > 0 && len(public[0].Processes) > 0 {
		server = public[0].Processes[0]
	}
	processes, _ := f.Processes.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(processes)) {
		if line := (Line{flyFile, name, fmt.Sprint(processes[name])}); name == server || len(processes) == 1 {
			c.offerStart(line)
		} else {
			isPublic := slices.ContainsFunc(public, func(s flyService) bool { return slices.Contains(s.Processes, name) })
			c.Processes = append(c.Processes, Command{Line: line, TakesRequests: isPublic})
		}
	}
	c.MemoryMiB = f.memoryMiB(server)
	c.offerRelease(Line{flyFile, "release_command", f.Deploy.ReleaseCommand})
	if len(public) > 0 {
		c.offerHealth(flyFile, f.healthPath(public[0]))
	}

	for _, name := range slices.Sorted(maps.Keys(f.Env)) {
		c.addVariable(flyFile, name, fmt.Sprint(f.Env[name]))
	}
	for _, file := range f.Files {
		c.addUnsupported("secrets", "%s: the file %s is not created: pass its content as a variable or a secret", flyFile, file.GuestPath)
	}
	for _, mount := range strict.ListOf(f.Mounts) {
		if destination := textOrField(mount, "destination"); destination != "" {
			c.Volumes = append(c.Volumes, Volume{flyFile, destination})
		}
	}
	if !strict.IsEmpty(f.Statics) {
		c.addUnsupported("files", "%s: statics are not served: send those files from the app, or set files in perigee.toml", flyFile)
	}
	return nil
}

func (c *Config) addFlyImage(f flyConfig) {
	if f.Build.Image != "" {
		c.Image = &Image{Line: Line{File: flyFile, Name: "app"}, Reference: f.Build.Image}
		return
	}
	if f.Build.Builder == "" {
		c.Dockerfile = cmp.Or(f.Build.Dockerfile, Dockerfile)
	}

	replaced := strings.TrimSpace(flyCommand(f.Experimental.Entrypoint) + " " + flyCommand(f.Experimental.Cmd))
	c.imageCommand = Line{flyFile, "experimental", cmp.Or(flyCommand(f.Experimental.Exec), replaced)}
}

// flyCommand returns a command that is written either as a line, or as a list of words.
func flyCommand(value any) string {
	if line, ok := value.(string); ok {
		return line
	}
	return command.Join(strict.TextsOf(value))
}

var flyMemoryPattern = regexp.MustCompile(`^([\d.]+) ?(?:([mg])(?:i?b)?)?$`)

// memoryMiB returns the most memory that a process group's machines declare, or 0.
func (f flyConfig) memoryMiB(process string) (most int) {
	for _, item := range slices.Concat(strict.ListOf(f.VM), strict.ListOf(f.Compute)) {
		vm, _ := item.(map[string]any)
		if groups := strict.ListOf(vm["processes"]); len(groups) > 0 && !slices.Contains(groups, any(process)) {
			continue
		}

		for _, key := range []string{"memory", "memory_mb"} {
			match := flyMemoryPattern.FindStringSubmatch(strings.ToLower(fmt.Sprint(vm[key])))
			if match == nil {
				continue
			}
			size, _ := strconv.ParseFloat(match[1], 64) // Fly rejects what is no number
			if match[2] == "g" {
				size *= 1024
			}
			most = max(most, int(size))
		}
	}
	return most
}

// healthPath returns the path of the first HTTP check on a service's port, or "".
func (f flyConfig) healthPath(s flyService) string {
	checks := slices.Concat(strict.ListOf(s.Checks), strict.ListOf(s.HTTPChecks))
	named, _ := f.Checks.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(named)) {
		if check, _ := named[name].(map[string]any); fmt.Sprint(check["port"]) == fmt.Sprint(s.InternalPort) {
			checks = append(checks, check)
		}
	}

	for _, check := range checks {
		if path := textOrField(check, "path"); path != "" {
			return path
		}
	}
	return ""
}
