package project

import "testing"

func FuzzPlatformFiles(f *testing.F) {
	names := []string{"template.yaml", "serverless.yml", "wrangler.json", "vercel.json", "Cargo.toml", ".wash/config.yaml"}
	for i, seed := range []files{
		samProject("Condition: C", "Environment: {Variables: {A: !Sub '${B}'}}, Layers: [!Ref L]", "", "L: &l {Type: 'AWS::Serverless::LayerVersion'}, M: {<<: *l}"),
		serverlessProject("custom: {a: '${self:custom.b}', b: '${self:custom.a}'}", "environment: {A: '${self:custom.a}'}", "cors: true"),
		wranglerProject(`"triggers": {"crons": ["* * * * *"]}, "d1_databases": [{"binding": "DB", "database_name": "a"}]`),
		vercelProject(`"rewrites": [{"source": "/a/:b*", "destination": "/api/a"}]`),
		{"Cargo.toml": cargoLibrary + "bin = [{name = 'a'}]\ntarget.x.dependencies.wstd = '1'"},
		washProject("workload: {allowedHosts: [a.test], config: {a: b}}"),
	} {
		f.Add(uint8(i), seed[names[i]])
	}
	f.Fuzz(func(t *testing.T, kind uint8, text string) {
		// The newline keeps the text from describing a symbolic link.
		project := files{names[int(kind)%len(names)]: "\n" + text, "a.js": worker}
		if project["Cargo.toml"] == "" { // any other program would take precedence
			project["api/a.js"] = worker
		}

		dir := project.write(t)
		if p, err := Load(dir, Options{}); err == nil && p.Manifest.Name == "" {
			t.Error("the project was accepted without a name")
		}
	})
}
