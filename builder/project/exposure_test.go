package project

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// samProject has one function with a route. The arguments add keys to the function's resource, its properties, its event's
// properties and Resources.
func samProject(resource, properties, event, resources string) files {
	return files{"a.js": "", "template.yaml": "Transform: AWS::Serverless-2016-10-31\nResources: {F: {Type: 'AWS::Serverless::Function', Properties: {Handler: a.h, " +
		"Events: {E: {Type: Api, Properties: {Path: /, Method: get, " + event + "}}}, " + properties + "}, " + resource + "}, " + resources + "}"}
}

// serverlessProject is like samProject, with keys for the top level, the function and its event.
func serverlessProject(top, function, event string) files {
	return files{"a.js": "", "serverless.yml": "{service: s, functions: {f: {handler: a.h, events: [{http: {path: a, method: get, " + event + "}}], " + function + "}}, " + top + "}"}
}

func wranglerProject(keys string) files {
	return files{"wrangler.json": `{"main": "a.js", ` + keys + "}", "a.js": worker, "p/a": ""}
}

func vercelProject(keys string) files {
	return files{"vercel.json": "{" + keys + "}", "api/a.js": worker}
}

func TestAWSOrVercelConfigWithUnsupportedAccessRestrictionIsRejected(t *testing.T) {
	api := func(properties string) files {
		return samProject("", "", "", "A: {Type: 'AWS::Serverless::Api', Properties: {"+properties+"}}")
	}
	for want, project := range map[string]files{
		"Resources.F.Condition is":                  samProject("Condition: IsTest", "", "", ""),
		"Resources.A.Condition is":                  samProject("", "", "", "A: {Type: 'AWS::Serverless::HttpApi', Condition: IsTest}"),
		"E.Properties.Auth is":                      samProject("", "", "~: 1, Auth: {ApiKeyRequired: true}", ""),
		"E.Properties.Enabled is decided":           samProject("", "", "Enabled: !If [IsProduction, true, false]", ""),
		"FunctionUrlConfig.AuthType is":             samProject("", "FunctionUrlConfig: {AuthType: AWS_IAM}", "", ""),
		"FunctionUrlConfig is computed":             samProject("", "FunctionUrlConfig: !If [A, {AuthType: NONE}, {AuthType: AWS_IAM}]", "", ""),
		"ReservedConcurrentExecutions is 0":         samProject("", "ReservedConcurrentExecutions: 0", "", ""),
		"Resources.W is":                            samProject("", "", "", "W: {Type: 'AWS::WAFv2::WebACLAssociation'}"),
		"EndpointConfiguration is":                  api("EndpointConfiguration: PRIVATE"),
		"EndpointConfiguration.Type is":             api("EndpointConfiguration: {Type: !Ref Kind}"),
		"Domain.MutualTlsAuthentication is":         api("Domain: {MutualTlsAuthentication: {TruststoreUri: a}}"),
		"DisableExecuteApiEndpoint is":              api("DisableExecuteApiEndpoint: true"),
		"functions.f.condition is":                  serverlessProject("", "condition: IsTest", ""),
		"functions.f.url is computed":               serverlessProject("", "url: '${self:custom.url}'", ""),
		"events[0].http.private is":                 serverlessProject("", "", "private: true"),
		"provider.endpointType is":                  serverlessProject("provider: {endpointType: private}", "", ""),
		"provider.resourcePolicy[0] is":             serverlessProject("provider: {resourcePolicy: [{Effect: Deny}]}", "", ""),
		"provider.apiGateway is computed":           serverlessProject("provider: {apiGateway: '${file(a.yml)}'}", "", ""),
		"plugins[1] is":                             serverlessProject("plugins: [serverless-offline, serverless-basic-authentication]", "", ""),
		"extensions.M.Properties.AuthorizerId is":   serverlessProject("resources: {extensions: {M: {Properties: {AuthorizerId: a}}}}", "", ""),
		"assets.serve_directly is":                  wranglerProject(`"assets": {"directory": "p", "serve_directly": false}`),
		"routes[0].mitigate is":                     vercelProject(`"routes": [{"src": "/a", "mitigate": {"action": "deny"}}]`),
		"routes[0].middlewarePath is not supported": vercelProject(`"routes": [{"src": "/a", "middlewarePath": "m"}]`),
	} {
		if _, err := Load(project.write(t), Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestPasswordAmongVariablesIsRefused(t *testing.T) {
	_, err := packed(t, files{"perigee.toml": "[env]\npassword_secret = 'PASSWORD'", "index.js": worker}, Options{})
	if err == nil || !strings.Contains(err.Error(), "move that line") {
		t.Errorf("got error %v", err)
	}
}

func TestIgnoredKeysOfAWSOrVercelConfigAreListedInWarning(t *testing.T) {
	for _, tt := range []struct {
		project files
		want    string // "" = no warning
	}{
		{samProject("DependsOn: A", "Tracing: Active, FunctionUrlConfig: {AuthType: NONE}", "RestApiId: !Ref A", "A: {Type: 'AWS::Serverless::Api', Properties: {EndpointConfiguration: REGIONAL}}"), ""},
		{samProject("New: 1", "New: 1", "New: 1", ""), "Resources.F.New, Resources.F.Properties.Events.E.Properties.New, Resources.F.Properties.New are ignored"},
		{samProject("", "", "", "A: {Type: 'AWS::Serverless::Api', Properties: {StageName: v1, Variables: {A: b}}}"), "StageName, Resources.A.Properties.Variables are ignored"},
		{samProject("", "", "", "T: {Type: 'AWS::DynamoDB::Table', Condition: IsTest}"), "Resources.T is ignored"},
		{serverlessProject("provider: {name: aws}, plugins: [serverless-offline]", "url: true", "private: false, cors: false"), ""},
		{serverlessProject("provider: {httpApi: {new: 1}}", "", "new: 1"), "functions.f.events[0].http.new, provider.httpApi.new are ignored"},
		{serverlessProject("resources: ['${file(a.yml)}']", "", ""), "resources[0] is ignored"},
		{wranglerProject(`"vars": {"A": {"any": 1}}, "kv_namespaces": [{"binding": "B", "preview_id": "1"}], "observability": {"enabled": true}`), ""},
		{wranglerProject(`"logpush": false, "observability": {"logs": {"enabled": true, "destinations": []}}`), ""},
		{wranglerProject(`"logpush": true, "observability": {"logs": {"destinations": ["a"]}}`), "logpush, observability.logs.destinations are ignored"},
		{wranglerProject(`"observability": {"traces": {"destinations": ["a"]}}`), "observability.traces.destinations is ignored"},
		{wranglerProject(`"queues": {"consumers": [{"queue": "q", "new": 1}]}, "new": 1`), "new, queues.consumers[0].new are ignored"},
		{files{".wrangler/deploy/config.json": `{"configPath": "../../w.json"}`, "w.json": `{"main": "a.js", "topLevelName": "a", "new": 1}`}, "w.json: new is ignored"},
		{vercelProject(`"headers": [{"source": "/", "headers": [{"key": "a", "value": "b"}]}], "routes": [{"handle": "filesystem"}]`), ""},
		{vercelProject(`"rewrites": [{"source": "/", "destination": "/a", "has": [{"type": "host", "new": 1}]}]`), "rewrites[0].has[0].new is ignored"},
	} {
		p, err := Load(tt.project.write(t), Options{})
		if err != nil {
			t.Errorf("%v: %v", tt.project, err)
		} else if got := strings.Join(p.warnings, "\n"); !strings.Contains(got, tt.want) || (tt.want == "" && got != "") {
			t.Errorf("got warnings %q, want %q", got, tt.want)
		}
	}
}

func TestServerSourceIsNotPublishedAsStaticFiles(t *testing.T) {
	pages := func(dir, config, text string) files {
		return files{config: text, dir + "_worker.js/index.js": worker, dir + "functions/a.js": "", dir + "node_modules/a/a.js": "", dir + "d/node_modules/a.js": "", dir + "d/functions/a": ""}
	}
	for _, tt := range []struct {
		project files
		want    string
	}{
		{pages("", "wrangler.toml", "pages_build_output_dir = '.'"), "files[d/functions/a]"},
		{pages("p/", "perigee.toml", "source = 'p/_worker.js/index.js'\nfiles = 'p'"), "files[d/functions/a]"},
		{files{"wrangler.toml": "assets.directory = 'p'", "p/functions/a": ""}, "files[functions/a]"}, // a Worker's assets have no such rule
		{files{".vercelignore": "api/test\n/public/d\n*.psd", "api/a.js": worker, "api/test/b.js": "syntax error", "public/a": "", "public/d/a": "", "public/[a] b.psd": ""}, "files[a]"},
	} {
		if summary, _, err := describe(tt.project.write(t)); err != nil || !strings.HasSuffix(summary, tt.want) {
			t.Errorf("got %s and error %v, want %s", summary, err, tt.want)
		}
	}
}

func TestServiceWorkerScriptsGetBindingsAsGlobals(t *testing.T) {
	need.LongOrRace(t)
	const listen, framework = "addEventListener('fetch', () => {})", "export const fire = () => self.addEventListener(`fetch`, () => {}), serve = () => {}"
	for name, tt := range map[string]struct {
		project files
		path    string
		want    bool
	}{
		"single file":           {files{"a.js": listen}, "a.js", true},
		"manifest":              {files{"perigee.toml": "source = 'a.js'", "a.js": "// export default\n" + listen}, "", true},
		"listener in an import": {files{"index.ts": "import './b.js'", "b.js": "(() => { " + listen + " })()"}, "", true},
		"listener in a package": {files{"index.js": "import { fire } from 'f'; fire()", "node_modules/f/index.js": framework}, "", true},
		"wrangler":              {files{"wrangler.toml": "main = 'a.js'", "a.js": "self['add' + 'EventListener']('fetch', () => {})"}, "", true},
		"module worker":         {files{"wrangler.toml": "main = 'a.js'", "a.js": listen + "; export { default } from './b.js'", "b.js": worker}, "", false},
		"server":                {files{"index.js": "import { fire, serve } from 'f'; serve(fire)", "node_modules/f/index.js": framework}, "", false},
		"lambda handler":        {files{"index.js": "export { fire as handler } from 'f'", "node_modules/f/index.js": framework}, "", false},
		"script for browsers":   {files{"index.js": "globalThis.app?.listen(80)", "public/sw.js": listen}, "", false},
	} {
		_, script, err := describe(filepath.Join(tt.project.write(t), tt.path))
		if got := strings.Contains(script, "globals: true") && strings.Contains(script, "js/platform/variables.ts"); err != nil || got != tt.want {
			t.Errorf("%s: got globals %v and error %v, want %v", name, got, err, tt.want)
		}
	}
}

func TestServiceBindingCallsFunctionOfNamedEnvironment(t *testing.T) {
	for environment, want := range map[string]string{"staging": "fn:stock-staging", "production": "fn:stock", "": "fn:stock"} {
		p, err := Load(wranglerProject(`"services": [{"binding": "S", "service": "stock", "environment": "`+environment+`"}]`).write(t), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(p.Manifest.Outbound, " "); got != want || "fn:"+p.bindingByName("S").Resource != want {
			t.Errorf("environment %q: got %s and %+v, want %s", environment, got, p.bindingByName("S"), want)
		}
	}
}

func TestInvalidFunctionNamesAreRejectedRatherThanRewritten(t *testing.T) {
	var staging Options
	staging.Environment.Name = "staging"
	for _, tt := range []struct {
		project files
		options Options
		valid   bool
	}{
		{wranglerProject(`"name": "магазин"`), Options{}, false},
		{wranglerProject(`"name": "магазин", "env": {"staging": {}}`), staging, false},
		{wranglerProject(`"name": "shop", "env": {"staging": {"name": "café"}}`), staging, false},
		{wranglerProject(`"services": [{"binding": "S", "service": "shop-é"}]`), Options{}, false},
		{vercelProject(`"name": "café"`), Options{}, false},
		{files{"serverless.yml": "service: café"}, Options{}, false},
		{wranglerProject(`"name": "магазин"`), Options{Name: "shop"}, true},
	} {
		if _, err := Load(tt.project.write(t), tt.options); (err == nil) != tt.valid || (err != nil && !strings.Contains(err.Error(), foreignNameAdvice)) {
			t.Errorf("%v: got error %v, want valid: %v", tt.project, err, tt.valid)
		}
	}
}

func TestOversizedFilesAreRefusedUnread(t *testing.T) {
	for large, project := range map[string]files{
		"index.js":        {},
		"a.txt":           {"index.js": "export { default } from './a.txt'"},
		"a.bin":           {"wrangler.toml": "main = 'a.js'", "a.js": "export { default } from './a.bin'"},
		"a.js":            {"wrangler.toml": "main = 'a.js'"},
		"api/a.js":        {},
		"app.py":          {"requirements.txt": ""},
		"Procfile":        {"app.py": ""},
		"package.json":    {"perigee.toml": "source = 'a.js'", "a.js": worker},
		".perigeeignore":  {"app.py": ""},
		".vercelignore":   {"api/a.js": worker, "index.html": ""},
		"p/.assetsignore": {"wrangler.toml": "assets.directory = 'p'"},
	} {
		project[large] = ""
		dir := project.write(t)
		if err := os.Truncate(filepath.Join(dir, large), 300<<20); err != nil { // a sparse file
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _, err := describe(dir)
		runtime.ReadMemStats(&after)
		if err == nil || !strings.Contains(err.Error(), " MiB") || !strings.Contains(err.Error(), filepath.Base(large)) {
			t.Errorf("%s: got error %.300v, want one with the file and the limit", large, err)
		}
		if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; allocated > 250 {
			t.Errorf("%s: allocated %d MiB", large, allocated)
		}
	}
}

func TestUnsupportedServerlessTemplateErrorSuggestsDeployingOneHandler(t *testing.T) {
	if _, err := Load(serverlessProject("", "", "private: true").write(t), Options{}); err == nil || !strings.Contains(err.Error(), singleHandlerAdvice) {
		t.Errorf("got error %v, want %q", err, singleHandlerAdvice)
	}
}
