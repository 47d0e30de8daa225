package pyproject

import (
	"bytes"
	"cmp"
	"fmt"
	"path"
	"regexp"
	"strings"
)

// This file adds the files that a conventional host creates when it installs or first runs a project.

// distInfoNamePattern matches the "name-version" of a .dist-info directory.
var distInfoNamePattern = regexp.MustCompile(`^\w+-[\w.!+]+$`)

// addProjectMetadata describes the project to importlib.metadata, from which many apps read their own version.
func (c *collector) addProjectMetadata() {
	type metadata struct{ Name, Version, Description string }
	var config struct {
		Project metadata
		Tool    struct{ Poetry metadata }
	}
	reader := requirements{dir: c.nearestDir(func(dir string) bool { return exists(dir, pyprojectFile) })}
	if reader.readTOML(pyprojectFile, &config) != nil {
		return // the file is optional, and addDependencies reports errors if it needs the file
	}
	project, poetry := config.Project, config.Tool.Poetry
	name, version := cmp.Or(project.Name, poetry.Name), cmp.Or(project.Version, poetry.Version)
	summary := strings.Join(strings.Fields(cmp.Or(project.Description, poetry.Description)), " ")
	dir := strings.ReplaceAll(normalizePackageName(name), "-", "_") + "-" + strings.ReplaceAll(version, "-", "_")
	if isInstalled := c.vendoredVersions()[normalizePackageName(name)] != ""; isInstalled || !distInfoNamePattern.MatchString(dir) {
		return
	}
	c.Files[path.Join(LibDir, dir+".dist-info", "METADATA")] = fmt.Appendf(nil, "Metadata-Version: 2.1\nName: %s\nVersion: %s\nSummary: %s\n", name, version, summary)
}

// addFlaskInstanceFolder creates Flask's instance folder. The factory in Flask's tutorial calls
// os.makedirs(app.instance_path, exist_ok=True), which fails in a read-only project unless the folder exists.
func (c *collector) addFlaskInstanceFolder() {
	folder, isUsed := path.Join(c.Path[0], "instance"), false
	for name, content := range c.Files {
		if isWithinDir(name, folder) {
			return
		}
		isUsed = isUsed || (path.Ext(name) == ".py" && !isWithinDir(name, LibDir) && bytes.Contains(content, []byte(".instance_path")))
	}
	if isUsed {
		c.Files[folder+"/.keep"] = []byte{}
	}
}
