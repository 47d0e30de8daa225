package project

import "testing"

func washProject(config string) files {
	return files{
		".wash/config.yaml": "build: {command: make, component_path: ../out/a.wasm, env: {MODE: a b}}\n" + config,
		"../out/a.wasm":     componentPreamble,
	}
}

func TestWashProjectNeedsNoManifest(t *testing.T) {
	t.Setenv("PATH", "")
	hosts := washProject("workload: {allowedHosts: [A.test, 'https://*.b.test/']}")

	expectPacked(t, washProject(""), "export WASH_COMPONENT_PATH=../out/a.wasm 'MODE=a b'; make", `!"outbound"`, `!"state"`)
	expectPacked(t, washProject("workload: {config: {a: 1}, environment: {config: {B: x}}}"), `"a":"1"`, `"B":"x"`)
	expectPacked(t, hosts, `["https://a.test","http://a.test","https://*.b.test"]`)
	expectPacked(t, hosts.with(files{"perigee.toml": "outbound = []"}), "!a.test")
	expectPacked(t, files{".wash/config.toml": "build.component_path = 'a.wasm'", "a.wasm": componentPreamble}, "a.wasm")
	expectPacked(t, builtCrate(cargoLibrary, "tea_shop").with(files{".wash/config.json": "{}"}), "cargo build")
}

func TestWashProjectKeepsItsDefaultBucketBesideOthers(t *testing.T) {
	project := washProject("").with(files{"wit/world.wit": "world a {\n  import wasi:keyvalue/store@0.2.0-draft;\n}"})

	expectPacked(t, project, `"default":{`, "can open only")
	expectPacked(t, project.with(files{"perigee.toml": "[state.carts]"}), `"default":{`, `"carts":{`, "!can open only")
}

func TestUnsupportedWashSettingsAreNamed(t *testing.T) {
	expectPacked(t, washProject("dev: {components: [{name: b}]}"), "refused", "dev.components")
	expectPacked(t, washProject("workload: {config: {a: 1}, environment: {config: {a: 2}}}"), "refused", "a differs")
	expectPacked(t, washProject("workload: {environment: {secretFrom: [a]}}"), "perigee secret set")
	expectPacked(t, files{".wash/config.yaml": ""}, "refused", "build.component_path")
}

func TestWashConfigurationWinsOverAScript(t *testing.T) {
	project := washProject("").with(files{"package.json": `{"main": "dist/a.js"}`, "dist/a.js": worker})

	expectPacked(t, project, "; make", "!dist/a.js")
}
