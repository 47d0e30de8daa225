package startup

import (
	"cmp"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

type railwayConfig struct {
	Build  struct{ Builder, DockerfilePath string }
	Deploy struct {
		StartCommand, HealthcheckPath, RequiredMountPath string

		PreDeployCommand any // one line, or a list
	}
	Environments map[string]any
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

	var r railwayConfig
	if err := decode(file, text, &r); err != nil {
		return err
	}
	if r.Environments["production"] != nil {
		c.addObstacle("source", "%s: environments.production is not read, and may start the app in another way", file)
	}

	usesDockerfile := r.Build.Builder == "" || strings.EqualFold(r.Build.Builder, Dockerfile)
	if usesDockerfile && c.Start.Text == "" {
		c.Dockerfile = cmp.Or(c.Dockerfile, strings.TrimPrefix(r.Build.DockerfilePath, "/"), Dockerfile)
	}
	c.offerStart(Line{file, "startCommand", r.Deploy.StartCommand})
	c.offerRelease(Line{file, "preDeployCommand", joinTexts(r.Deploy.PreDeployCommand, " && ")})
	c.offerHealth(file, r.Deploy.HealthcheckPath)
	if r.Deploy.RequiredMountPath != "" {
		c.Volumes = append(c.Volumes, Volume{file, r.Deploy.RequiredMountPath})
	}
	return nil
}
