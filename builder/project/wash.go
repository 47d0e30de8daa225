package project

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// washKeys covers the project configuration of wasmCloud's wash. Most keys under dev configure wash's own host.
var washKeys = strict.Table{
	"version new wit host configs secrets": strict.Accepted,
	"build":                                strict.Table{"command component_path env": strict.Accepted},
	"workload": strict.Table{
		"config allowedHosts": strict.Accepted,
		"environment": strict.Table{
			"config":     strict.Accepted,
			"configFrom": strict.Ignored("set the values under [env] in perigee.toml"),
			"secretFrom": strict.Ignored("list the names as secrets in perigee.toml, and run `perigee secret set`"),
		},
		"allowedIpNameLookups allowedHostLoopbackPorts": strict.Ignored("list each tcp://HOST:PORT as outbound in perigee.toml"),
	},
	"dev": strict.Table{
		"components service_file service_image host_plugins": strict.Rejected("adds a component, and a function has only one: " +
			"give each HTTP component a perigee.toml with build and wasm"),
		"volumes":                     strict.Ignored("set files in perigee.toml for read-only files, and keep data in a bucket"),
		"environment host_interfaces": strict.Ignored("set variables under [env] in perigee.toml"),
		"*":                           strict.Accepted,
	},
}

// findWashConfig returns the path of a project's wash configuration, or "".
func findWashConfig(dir string) string {
	for _, name := range []string{"config.yaml", "config.yml", "config.json", "config.toml"} {
		if file := filepath.Join(dir, ".wash", name); exists(file) {
			return file
		}
	}
	return ""
}

// prefersWash reports whether wash's configuration takes precedence over a script that detection would find, which is
// usually an intermediate file of its build.
func (p *Project) prefersWash(file string) bool {
	namesCode := file != "" || p.entryFile != "" || wrangler.Find(p.Dir) != ""
	return !namesCode && findWashConfig(p.Dir) != ""
}

// applyWash completes the manifest of a wasmCloud project with one component.
func (p *Project) applyWash(production *perigee.Manifest) error {
	file := findWashConfig(p.Dir)
	c, err := readWashConfig(file)
	if err != nil {
		return err
	}
	if err := p.checkKeys(file, c.value, washKeys); err != nil {
		return err
	}

	if err := p.applyWashVariables(c.get("workload")); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if !p.isWritten("outbound") {
		p.addPlatformOutbound(production, washOutboundRules(c.get("workload", "allowedHosts")))
	}
	p.addWashBucket()

	m, build := p.Manifest, c.get("build")
	component := build.get("component_path").text()
	if !p.isWritten("build") {
		m.Build = washBuildCommand(build)
	}
	if component == "" && exists(p.Dir, cargoFileName) {
		return p.detectCargo()
	}
	if component == "" {
		return fmt.Errorf("%s does not name the component: set build.component_path, or wasm in %s", file, bundle.ManifestName)
	}

	p.washComponent, m.Wasm = component, manifestPath(component, "app.wasm")
	return p.nameAfterPath("")
}

func readWashConfig(file string) (c yamlValue, err error) {
	text, err := strict.ReadThirdPartyConfig(file)
	if err != nil {
		return c, err
	}
	if filepath.Ext(file) == ".toml" {
		var table map[string]any
		err = strict.DecodeThirdPartyTOML(file, text, &table)
		return yamlValue{table}, err
	}

	if c, err = parseYAML(text); err != nil { // YAML includes JSON
		return c, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

// washBuildCommand returns the build command with the variables that wash sets for it.
func washBuildCommand(build yamlValue) string {
	command := build.get("command").text()
	if command == "" {
		return ""
	}

	exports := "export " + suggest.Quote("WASH_COMPONENT_PATH="+build.get("component_path").text())
	for _, name := range build.get("env").keys() {
		exports += " " + suggest.Quote(name+"="+build.get("env", name).text())
	}
	return exports + "; " + command
}

func (p *Project) applyWashVariables(workload yamlValue) error {
	environment, config := workload.get("environment", "config"), workload.get("config")
	for _, name := range slices.Concat(environment.keys(), config.keys()) {
		value := environment.get(name).orElse(config.get(name)).text()
		if other := config.get(name); other.value != nil && other.text() != value {
			return fmt.Errorf("%s differs between workload.config and workload.environment, which are one set of variables here: rename one", name)
		}
		p.setPlatformVariable(name, value)
	}
	return nil
}

// washOutboundRules translates allowedHosts. Without that key, `wash dev` allows every host, but a function gets none.
func washOutboundRules(hosts yamlValue) (rules []string) {
	for _, entry := range hosts.list() {
		host := strings.ToLower(strings.TrimSuffix(entry.text(), "/"))
		if host == "*" || strings.Contains(host, "://") {
			rules = append(rules, host)
		} else {
			rules = append(rules, "https://"+host, "http://"+host)
		}
	}
	return rules
}

var keyValueImport = regexp.MustCompile(`(?m)^\s*(import|include)\s+wasi:keyvalue/`)

// addWashBucket declares the default bucket if the project's world imports wasi:keyvalue. wasmCloud creates a bucket
// when it is opened, so its projects list none.
func (p *Project) addWashBucket() {
	entries, _ := os.ReadDir(filepath.Join(p.Dir, "wit")) // the directory is optional
	usesBuckets := slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		text, _ := strict.ReadThirdPartyConfig(filepath.Join(p.Dir, "wit", e.Name())) // a directory has no imports
		return keyValueImport.Match(text)
	})
	if !usesBuckets {
		return
	}

	m := p.Manifest
	if len(m.State) == 0 {
		m.State = map[string]perigee.Bucket{}
		p.warn(`the component can open only the default bucket (""): declare the buckets that it opens in %s, as in [state.default], `+
			`or [state.in-memory] with binding = "in_memory"`, bundle.ManifestName)
	}
	if _, declared := m.State["default"]; !declared && p.storeWithBinding(manifest.Bucket, "default") == "" {
		m.State["default"] = perigee.Bucket{}
	}
}
