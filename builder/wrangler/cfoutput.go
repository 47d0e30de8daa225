package wrangler

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// The files of Cloudflare's tool cf. Its configuration is a program, so only the output of its build has the values.
const (
	CFConfigName = "cloudflare.config.ts"
	CFOutputDir  = ".cloudflare/output"

	rootConfigName = "config.json"
	defaultWorker  = "default"
)

// outputFormats are the directories in CFOutputDir whose layout this package knows.
var outputFormats = []string{"v0", "v1"}

// ErrNotBuilt means that a cf project has no output.
var ErrNotBuilt = errors.New(CFOutputDir + " has no output of a build")

// Output is the result of `cf build`.
type Output struct {
	Name      string // of the default Worker
	Mode      string // "" = production
	IsPreview bool
	Written   time.Time

	dir    string // the project
	root   string // the directory of the format, relative to dir
	worker map[string]any
	region any // complianceRegion
}

// ReadOutput reads the latest build of the cf project in a directory.
func ReadOutput(dir string) (*Output, error) {
	format, written := latestFormat(filepath.Join(dir, CFOutputDir))
	o := &Output{Written: written, dir: dir, root: path.Join(CFOutputDir, format)}
	if format == "" {
		return nil, ErrNotBuilt
	}
	if !slices.Contains(outputFormats, format) {
		return nil, fmt.Errorf("%s has the format %s, but this release reads only %s: upgrade Perigee, or build with an earlier version of cf",
			filepath.Join(dir, o.root), format, strings.Join(outputFormats, " and "))
	}

	var root struct {
		BuildContext struct {
			IsPreview bool
			Mode      string
		}
		ComplianceRegion any // v0
		Settings         struct{ ComplianceRegion any }
	}
	if err := strict.ReadJSONC(filepath.Join(dir, o.root, rootConfigName), &root); err != nil {
		return nil, fmt.Errorf("%v: build the project again", err)
	}
	o.IsPreview = root.BuildContext.IsPreview
	o.region = root.ComplianceRegion
	if o.region == nil {
		o.region = root.Settings.ComplianceRegion
	}
	if root.BuildContext.Mode != "production" { // Vite's default
		o.Mode = root.BuildContext.Mode
	}

	var err error
	o.worker, err = o.readWorker(defaultWorker)
	o.Name, _ = o.worker["name"].(string)
	return o, err
}

// latestFormat returns the directory, such as v1, that was written last, or "".
func latestFormat(dir string) (format string, latest time.Time) {
	entries, _ := os.ReadDir(dir) // it may not exist yet
	for _, e := range entries {
		info, err := os.Stat(filepath.Join(dir, e.Name(), rootConfigName))
		if err != nil { // a later format may have another layout
			info, err = e.Info()
		}
		if err == nil && e.IsDir() && strings.HasPrefix(e.Name(), "v") && !info.ModTime().Before(latest) {
			format, latest = e.Name(), info.ModTime()
		}
	}
	return format, latest
}

func (o *Output) readWorker(name string) (worker map[string]any, err error) {
	if err := strict.ReadJSONC(filepath.Join(o.dir, o.root, "workers", name, "worker.config.json"), &worker); err != nil {
		return nil, fmt.Errorf("%v: build the project again", err)
	}
	return worker, nil
}

// Config translates the default Worker to the keys of Wrangler. Its results are those of Load.
func (o *Output) Config(ignore []string) (*Config, error) {
	keys := translateWorker(o.worker)
	keys["compliance_region"] = o.region
	o.addFiles(keys)
	for _, name := range o.subdirectories("containers") {
		appendTo(keys, "containers", map[string]any{"name": name})
	}

	c := &Config{File: filepath.Join(o.dir, CFConfigName), TopLevelName: o.Name}
	c, err := c.decode(keys, nil, ignore, true)
	return c, errors.Join(err, o.checkOtherWorkers(ignore))
}

// addFiles adds the keys for the Worker's code and assets.
func (o *Output) addFiles(keys map[string]any) {
	dir := path.Join(o.root, "workers", defaultWorker)
	if slices.Contains(o.subdirectories("workers/"+defaultWorker), "assets") {
		tableAt(keys, "assets")["directory"] = path.Join(dir, "assets")
	} else {
		delete(keys, "assets")
	}

	manifest, _ := o.worker["manifest"].(map[string]any)
	if main, _ := manifest["mainModule"].(string); main != "" {
		keys["main"] = path.Join(dir, "bundle", main)
	}

	modules, _ := manifest["modules"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(modules)) {
		module, _ := modules[name].(map[string]any)
		if kind, _ := module["type"].(string); kind == "text" || kind == "data" {
			rule := map[string]any{"type": strings.ToUpper(kind[:1]) + kind[1:], "globs": []any{globEscaper.Replace(name)}}
			appendTo(keys, "rules", rule)
		}
	}
}

var globEscaper = strings.NewReplacer("[", `\[`, "{", `\{`, "*", `\*`, "?", `\?`)

// checkOtherWorkers refuses the Workers that the project has besides the default one.
func (o *Output) checkOtherWorkers(ignore []string) error {
	var errs []error
	for _, dir := range o.subdirectories("workers") {
		worker, _ := o.readWorker(dir) // the directory's name will do
		name, _ := worker["name"].(string)
		if name = cmp.Or(name, dir); dir != defaultWorker && !slices.Contains(ignore, name) {
			errs = append(errs, fmt.Errorf("%s: the build also has the Worker %s, but a project is one function: deploy that Worker from a directory of its own, "+
				"and add %[2]q to wrangler.ignore in perigee.toml", filepath.Join(o.dir, CFConfigName), name))
		}
	}
	return errors.Join(errs...)
}

func (o *Output) subdirectories(name string) (names []string) {
	entries, _ := os.ReadDir(filepath.Join(o.dir, o.root, name)) // all are optional
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names
}
