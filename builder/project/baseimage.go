package project

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/Masterminds/semver/v3"

	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// This file chooses the version of the base image in a container's lines.

// baseImage is the official image of a JavaScript runtime.
type baseImage struct {
	repository string
	tool       string   // the key under engines
	files      []string // each holds only a version
	majors     []uint64 // in order of preference; the first is the default
}

var (
	nodeImage = baseImage{
		repository: "node",
		tool:       "node",
		files:      []string{".node-version", ".nvmrc"},
		majors:     []uint64{26, 24, 22, 20, 18, 16, 14, 12, 10, 8, 25, 23, 21, 19, 17}, // releases with long-term support first
	}
	bunImage = baseImage{repository: "oven/bun", tool: "bun", files: []string{".bun-version"}, majors: []uint64{1}}
)

// chooseNodeImage prefers an image with Yarn for a project whose scripts may call it. Those of Node.js 26 have none.
func (p *Project) chooseNodeImage() string {
	image := nodeImage
	if source.PackageManagerOf(p.realDir).Name == "yarn" {
		image.majors = slices.Concat([]uint64{24, 22}, image.majors)
	}
	return p.chooseImage(image)
}

// chooseImage returns the image with the version that the project asks for.
func (p *Project) chooseImage(b baseImage) string {
	for _, wanted := range p.wantedVersions(b.tool, b.files) {
		if tag := b.tagFor(wanted); tag != "" {
			return b.repository + ":" + tag + "-slim"
		}
	}
	return fmt.Sprintf("%s:%d-slim", b.repository, b.majors[0])
}

// imageTagPattern captures a version or the name of a release, which the images have as tags.
var imageTagPattern = regexp.MustCompile(`^(?:[=v]*(\d+(?:\.\d+){0,2})|lts/([a-z]+))$`)

// tagFor returns the tag for a version or a range in npm's syntax, or "".
func (b baseImage) tagFor(wanted string) string {
	if m := imageTagPattern.FindStringSubmatch(strings.ToLower(wanted)); m != nil {
		return m[1] + m[2]
	}
	versions, err := semver.NewConstraint(wanted)
	if err != nil {
		return ""
	}

	// A tag stands for the latest release that starts with it.
	const latest = 99
	for _, major := range b.majors {
		if versions.Check(semver.New(major, latest, latest, "", "")) {
			return fmt.Sprint(major)
		}
	}
	for _, major := range b.majors {
		for minor := latest; minor >= 0; minor-- {
			if versions.Check(semver.New(major, uint64(minor), latest, "", "")) {
				return fmt.Sprintf("%d.%d", major, minor)
			}
		}
	}
	return ""
}

// choosePython returns the series of Python for a container, such as "3.12".
func (p *Project) choosePython() string {
	return pyproject.ContainerSeries(p.Dir, p.wantedVersions("python", []string{".python-version"}))
}

var firstLinePattern = regexp.MustCompile(`(?m)^[ \t]*([^#\s]+)`)

// wantedVersions returns the versions and ranges that the project names for a tool, in order of precedence: Render's variable,
// and then the files of the project and of each directory above it. Some may be empty.
func (p *Project) wantedVersions(tool string, files []string) []string {
	managerPattern := regexp.MustCompile(`(?m)^` + tool + `(?:js)?[ \t=]+["']?([^#\s"']+)`) // asdf and mise

	wanted := []string{p.start.ToolVersions[strings.ToUpper(tool)+"_VERSION"]}
	for dir := range source.Ancestors(p.realDir) {
		for _, name := range slices.Concat(files, []string{".tool-versions", "mise.toml", ".mise.toml"}) {
			pattern := managerPattern
			if slices.Contains(files, name) {
				pattern = firstLinePattern
			}
			text, _ := strict.ReadThirdPartyConfig(filepath.Join(dir, name)) // the file is optional
			if m := pattern.FindSubmatch(text); m != nil {
				wanted = append(wanted, string(m[1]))
			}
		}

		var pkg struct{ Volta, Engines map[string]string }
		_ = strict.ReadJSONC(filepath.Join(dir, "package.json"), &pkg) // detection reports the errors that matter
		wanted = append(wanted, pkg.Volta[tool], pkg.Engines[tool])
	}
	return wanted
}
