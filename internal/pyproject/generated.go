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

// distInfoName matches the "name-version" of a .dist-info directory.
var distInfoName = regexp.MustCompile(`^\w+-[\w.!+]+$`)

// addOwnMetadata describes the project to importlib.metadata, from which many apps read their own version.
func (c *collector) addOwnMetadata() {
	type metadata struct{ Name, Version, Description string }
	var config struct {
		Project metadata
		Tool    struct{ Poetry metadata }
	}
	reader := requirements{dir: c.nearest(func(dir string) bool { return exists(dir, projectFile) })}
	if reader.readTOML(projectFile, &config) != nil {
		return // the file is optional, and addDependencies reports errors if it needs the file
	}
	project, poetry := config.Project, config.Tool.Poetry
	name, version := cmp.Or(project.Name, poetry.Name), cmp.Or(project.Version, poetry.Version)
	summary := strings.Join(strings.Fields(cmp.Or(project.Description, poetry.Description)), " ")
	dir := strings.ReplaceAll(normalize(name), "-", "_") + "-" + strings.ReplaceAll(version, "-", "_")
	if isInstalled := c.vendoredVersions()[normalize(name)] != ""; isInstalled || !distInfoName.MatchString(dir) {
		return
	}
	c.Files[path.Join(LibDir, dir+".dist-info", "METADATA")] = fmt.Appendf(nil, "Metadata-Version: 2.1\nName: %s\nVersion: %s\nSummary: %s\n", name, version, summary)
}

// addInstanceFolder creates Flask's instance folder. The factory in Flask's tutorial calls
// os.makedirs(app.instance_path, exist_ok=True), which fails in a read-only project unless the folder exists.
func (c *collector) addInstanceFolder() {
	folder, isUsed := path.Join(c.Path[0], "instance"), false
	for name, content := range c.Files {
		if within(name, folder) {
			return
		}
		isUsed = isUsed || path.Ext(name) == ".py" && !within(name, LibDir) && bytes.Contains(content, []byte(".instance_path"))
	}
	if isUsed {
		c.Files[folder+"/.keep"] = []byte{}
	}
}
