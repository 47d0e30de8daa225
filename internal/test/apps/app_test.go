package apps

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// app is the content of an app.toml. Entry and Files are relative to Project.
type app struct {
	Reference string            `toml:"reference"`   // workerd, workerd-next (a release newer than Miniflare's), node, node-main (Entry is the main module), deno, cpython, go, or none for Perigee's own APIs
	Serve     string            `toml:"serve"`       // for cpython: the arguments of `python -m`
	Quick     bool              `toml:"quick"`       // whether the app is in the subset that CI runs
	QuickOnV8 bool              `toml:"quick_on_v8"` // whether that subset runs it on V8, without a reference
	Build     string            `toml:"build"`       // shell command, run after `npm ci` whenever a file has changed
	Project   string            `toml:"project"`     // the subfolder to run and deploy; default: the app's folder
	Entry     string            `toml:"entry"`       // default: a program made of the *.probes.js files
	Files     string            `toml:"files"`       // folder of static files
	Env       map[string]string `toml:"env"`
	Manifest  string            `toml:"manifest"`   // text to add to the generated perigee.toml
	Miniflare string            `toml:"miniflare"`  // additional options for workerd, as JSON
	Service   string            `toml:"service"`    // Node.js script that listens on $PORT; the app finds it at $SERVICE
	Client    string            `toml:"client"`     // Node.js, Python or Go program that uses the app at $URL; its output is compared
	AlsoOnV8  bool              `toml:"also_on_v8"` // whether Client runs a second time, with runtime = "v8"
	HTTPS     bool              `toml:"https"`      // whether the requests of Client reach the gateways over TLS
	Heavy     bool              `toml:"heavy"`      // whether more than three requests at once would exceed limits.memory, which they share on V8
	Refused   string            `toml:"refused"`    // if set, the deploy must fail with a message that contains this text
	Missing   string            `toml:"missing"`    // if set, responses are lists of names, and this page lists those that Perigee lacks
	Warm      []string          `toml:"warm"`       // paths; if set, the app is compared a second time with this warm-up, except in the quick subset
	Examples  []string          `toml:"examples"`   // files in the repository's examples folder to copy into the app
	Builds    []string          `toml:"builds"`     // bundled versions of Entry, which must give the same responses and warnings for about the same fuel
	Warnings  []string          `toml:"warnings"`   // texts that the output of every deploy must contain
	Requests  []request         `toml:"request"`
	Secrets   map[string]string `toml:"secrets"` // only for the comparison of the engines
	Manual    []example         `toml:"manual"`  // examples of the manual, of which Entry is made

	name   string
	source string // the folder in testdata
	dir    string // the working copy
	probes bool

	withoutHooks bool // deploy with startup_hooks = false
	onV8         bool // deploy with runtime = "v8"

	fuel map[string]float64 // by path, from the latest response with a receipt
}

// configFiles make a project deployable as it is. Without one of them, the suite generates a perigee.toml.
var configFiles = []string{"perigee.toml", "wrangler.jsonc", "wrangler.json", "wrangler.toml", ".wrangler/deploy/config.json"}

func loadApps(t *testing.T) []*app { return loadAppsIn(t, "testdata") }

func loadAppsIn(t *testing.T, dir string) (apps []*app) {
	files, err := filepath.Glob(dir + "/*/app.toml")
	check(t, err)
	for _, file := range files {
		a := &app{name: filepath.Base(filepath.Dir(file)), source: filepath.Dir(file)}
		if _, err := strict.Decode(file, []byte(readFile(t, file)), a); err != nil {
			t.Error(err)
			continue
		}
		if a.probes = a.Entry == ""; a.probes {
			a.Entry = "probes-entry.mjs"
		} else if a.checksNothing() {
			t.Errorf("%s has no requests", file)
		}
		apps = append(apps, a)
	}
	return apps
}

func (a *app) checksNothing() bool {
	return len(a.Requests)+len(a.Manual) == 0 && a.Refused == "" && a.Client == ""
}

// hasOnlyClient reports whether there is nothing to compare besides the output of Client.
func (a *app) hasOnlyClient() bool { return a.Client != "" && len(a.Requests) == 0 }

func (a *app) isJavaScript() bool {
	return !strings.HasPrefix(a.name, "python-") && !strings.HasPrefix(a.name, "go-")
}

func (a *app) projectDir() string { return filepath.Join(a.dir, a.Project) }
func (a *app) host() string       { return a.name + ".perigee.internal" }

// prepare makes the working copy of the app, ready to run on both sides.
func (a *app) prepare(t *testing.T, s *suite) {
	a.dir = filepath.Join(s.dir, "apps", a.name)
	install(t, a.source, a.dir, a.Build)
	for _, file := range a.Examples {
		writeFile(t, filepath.Join(a.dir, filepath.Base(file)), readFile(t, filepath.Join("../../../examples", file)))
	}

	privateCA := readFile(t, filepath.Join(os.Getenv("CERTIFICATES"), "private-ca.pem"))
	expand := strings.NewReplacer("$MOCK", "http://"+s.mock, "$SERVICE", s.service, "$PRIVATE_CA", privateCA).Replace
	env := map[string]string{"MOCK": "http://" + s.mock, "SERVICE": s.service}
	for name, value := range a.Env {
		env[name] = expand(value)
	}
	a.Env, a.Miniflare = env, expand(a.Miniflare)
	if a.probes {
		a.writeProbeEntry(t)
	}
	if len(a.Manual) > 0 {
		a.writeExamples(t, expand)
	}

	manifest := filepath.Join(a.projectDir(), "perigee.toml")
	check(t, os.RemoveAll(manifest)) // it has the ports of the previous run
	configured := false
	for _, name := range configFiles {
		if file := filepath.Join(a.source, a.Project, name); exists(file) {
			writeFile(t, filepath.Join(a.projectDir(), name), expand(readFile(t, file)))
		}
		configured = configured || exists(filepath.Join(a.projectDir(), name))
	}
	if !configured {
		writeFile(t, manifest, expand(a.generatedManifest()))
	} else if a.Manifest != "" {
		writeFile(t, manifest, expand(a.Manifest))
	}
	if a.onV8 {
		a.addManifestKey(t, `runtime = "v8"`)
	}
	if a.withoutHooks {
		a.addManifestKey(t, "startup_hooks = false")
	}
}

func (a *app) addManifestKey(t *testing.T, line string) {
	manifest := filepath.Join(a.projectDir(), "perigee.toml")
	text, _ := os.ReadFile(manifest) // a project with a Wrangler configuration may have none
	writeFile(t, manifest, line+"\n"+string(text))
}

func (a *app) generatedManifest() string {
	text := fmt.Sprintf("name = %q\nsource = %q\n", a.name, a.Entry)
	if !strings.Contains(a.Manifest, "outbound") {
		text += `outbound = ["$MOCK", "http://$SERVICE", "tcp://$SERVICE"]` + "\n"
	}
	if a.Files != "" {
		text += fmt.Sprintf("files = %q\n", a.Files)
	}
	text += a.Manifest + "\n[env]\n"
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		text += fmt.Sprintf("%s = %q\n", name, a.Env[name])
	}
	return text
}

func (a *app) writeProbeEntry(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(a.projectDir(), "*.probes.js"))
	check(t, err)
	text, groups := readFile(t, "tools/probes.mjs"), ""
	for i, file := range files {
		name := filepath.Base(file)
		text += fmt.Sprintf("import * as group%d from %q;\n", i, "./"+name)
		groups += fmt.Sprintf("%q: group%d, ", strings.TrimSuffix(name, ".probes.js"), i)
	}
	if exists(filepath.Join(a.projectDir(), "exports.js")) {
		text += "export * from './exports.js';\n"
	}
	writeFile(t, filepath.Join(a.projectDir(), a.Entry), text+"export default probeWorker({ "+groups+"});\n")
}

// install copies source to dir, installs its packages and builds it. Steps whose inputs are unchanged are skipped.
func install(t *testing.T, source, dir, build string) {
	whenChanged(t, filepath.Join(dir, ".built"), treeDigest(t, source)+build, func() {
		entries, _ := os.ReadDir(dir) // it does not exist on the first run
		for _, e := range entries {
			if e.Name() != "node_modules" {
				check(t, os.RemoveAll(filepath.Join(dir, e.Name())))
			}
		}
		check(t, os.CopyFS(dir, os.DirFS(source)))
		if lock := filepath.Join(dir, "package-lock.json"); exists(lock) {
			whenChanged(t, filepath.Join(dir, "node_modules", ".installed"), readFile(t, lock), func() { run(t, dir, "npm", "ci") })
		}
		if build != "" {
			run(t, dir, "sh", "-ec", build)
		} else if file := filepath.Join(dir, "package.json"); !exists(file) {
			writeFile(t, file, `{"private": true, "type": "module"}`)
		}
	})
}

// whenChanged runs step unless the stamp file shows that it has succeeded with the same inputs.
func whenChanged(t *testing.T, stamp, inputs string, step func()) {
	if !exists(stamp) || readFile(t, stamp) != inputs {
		step()
		writeFile(t, stamp, inputs)
	}
}

// treeDigest hashes the files of an app. It leaves out app.toml, so that editing a request does not cause a build.
func treeDigest(t *testing.T, dir string) string {
	h := sha256.New()
	check(t, filepath.WalkDir(dir, func(file string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && e.Name() != "app.toml" {
			fmt.Fprintf(h, "%s\x00%s\x00", file, readFile(t, file))
		}
		return err
	}))
	return fmt.Sprintf("%x", h.Sum(nil))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func readFile(t *testing.T, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	check(t, err)
	return string(b)
}

func writeFile(t *testing.T, file, text string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(file), 0o755))
	check(t, os.WriteFile(file, []byte(text), 0o644))
}
