package startup

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

type railwaySettings struct {
	Build  struct{ Builder, BuildCommand, DockerfilePath string }
	Deploy struct {
		StartCommand, HealthcheckPath, RequiredMountPath, CronSchedule string

		PreDeployCommand any // one line, or a list
	}
}

func (c *Config) readRailway(dir string) error {
	file, decode := "railway.toml", strict.DecodeThirdPartyTOML
	text, err := readOptional(dir, file)
	if text == nil && err == nil {
		file, decode = "railway.json", strict.DecodeJSONC
		text, err = readOptional(dir, file)
	}
	if text == nil {
		return err
	}

	// Decoding keeps the fields that a section lacks, so production's settings replace only those that it has.
	var r railwaySettings
	var overrides struct {
		Environments struct{ Production *railwaySettings }
	}
	overrides.Environments.Production = &r
	if err := cmp.Or(decode(file, text, &r), decode(file, text, &overrides)); err != nil {
		return err
	}

	usesDockerfile := r.Build.Builder == "" || strings.EqualFold(r.Build.Builder, Dockerfile)
	if usesDockerfile && c.Start.Text == "" {
		c.Dockerfile = cmp.Or(c.Dockerfile, strings.TrimPrefix(r.Build.DockerfilePath, "/"), Dockerfile)
	}
	c.offerStart(Line{file, "startCommand", r.Deploy.StartCommand})
	c.offerRelease(Line{file, "preDeployCommand", joinTexts(r.Deploy.PreDeployCommand, " && ")})
	c.addBuild(Line{file, "buildCommand", r.Build.BuildCommand})
	c.offerHealth(file, r.Deploy.HealthcheckPath)
	if r.Deploy.RequiredMountPath != "" {
		c.Volumes = append(c.Volumes, Volume{file, r.Deploy.RequiredMountPath})
	}
	if r.Deploy.CronSchedule != "" {
		c.Schedule = fmt.Sprintf("%s: the program would be a public server, instead of a job with the cronSchedule %q", file, r.Deploy.CronSchedule)
	}
	return nil
}

// fileServerPattern matches the command with which Nixpacks serves a static site.
var fileServerPattern = regexp.MustCompile(`\b(caddy|nginx)\b`)

// readNixpacks reads the file of Railway's builder, which a Dockerfile replaces.
func (c *Config) readNixpacks(dir string) error {
	const file = "nixpacks.toml"
	text, err := readOptional(dir, file)
	if text == nil || (c.Dockerfile != "" && c.Start.File == c.Dockerfile) {
		return err
	}
	var n struct {
		Start     struct{ Cmd string }
		Variables map[string]any
	}
	if err := strict.DecodeThirdPartyTOML(file, text, &n); err != nil || fileServerPattern.MatchString(n.Start.Cmd) {
		return err
	}

	c.offerStart(Line{file, "cmd", n.Start.Cmd})
	for _, name := range slices.Sorted(maps.Keys(n.Variables)) {
		if !strings.HasPrefix(name, "NIXPACKS_") && !imageVariablePattern.MatchString(name) {
			c.addVariable(file, name, fmt.Sprint(n.Variables[name]))
		}
	}
	return nil
}
