package project

import (
	"path/filepath"
	"strings"
	"testing"
)

const googleFunction = "import functions_framework\n\n@functions_framework.http\ndef quote(request):\n    return 'a'\n"

func TestProtectedProjectNeedsADecision(t *testing.T) {
	site := files{"index.html": "", "perigee.toml": ""}
	server := files{"package.json": `{"main": "index.js"}`, "index.js": listeningServer}
	azure := func(config string) files { return site.with(files{"staticwebapp.config.json": config}) }
	netlify := func(config string) files { return server.with(files{"netlify.toml": config}) }
	routed := func(setting string) files {
		return files{"wrangler.toml": "main = 'index.js'\nroutes = ['a.example.com/*']\n" + setting, "index.js": worker}
	}
	python := func(code, manifest string) files {
		return files{"main.py": code, "perigee.toml": "source = 'main.py'\n" + manifest}
	}
	serverless := func(resources string) files {
		return files{"h.js": "export const f = () => 1", "more.yml": resources, "serverless.yml": `{service: a, provider: {name: aws},
  functions: {f: {handler: h.f, events: [httpApi: '*']}}, resources: ['${file(more.yml)}']}`}
	}
	event := strings.Replace(googleFunction, ".http", ".cloud_event", 1)

	for name, c := range map[string]struct {
		project files
		cause   string // "" = not restricted
	}{
		"Azure role":           {azure(`{"routes": [{"route": "/a/*", "allowedRoles": ["admin"]}]}`), "restricts access to /a/*"},
		"Azure hidden path":    {azure(`{"routes": [{"route": "/a/*", "statusCode": 404}]}`), "restricts access to /a/*"},
		"Azure addresses":      {azure(`{"networking": {"allowedIpRanges": ["10.0.0.0/8"]}}`), "allowedIpRanges"},
		"Azure invalid":        {azure(`{"routes": [`), "cannot tell"},
		"Azure anonymous":      {azure(`{"routes": [{"route": "/*", "allowedRoles": ["anonymous"]}, {"route": "/.auth/login/aad", "statusCode": 404}]}`), ""},
		"App Engine":           {server.with(files{"app.yaml": "handlers:\n- url: /.*\n  login: admin"}), "`login: admin`"},
		"App Engine open":      {server.with(files{"app.yaml": "handlers:\n- url: /.*\n  # login: admin\n  login: optional"}), ""},
		"Cloud Run":            {server.with(files{"service.yaml": "run.googleapis.com/ingress: internal"}), "service.yaml"},
		"Netlify role":         {netlify("[[redirects]]\nfrom = '/a/*'\nconditions = {Role = ['admin']}"), "restricts access to /a/*"},
		"Netlify password":     {netlify("[[headers]]\nvalues.Basic-Auth = 'a:b'"), "Basic-Auth"},
		"Netlify 404 page":     {netlify("[[redirects]]\nfrom = '/*'\nstatus = 404"), ""},
		"Worker":               {routed("workers_dev = false"), "workers_dev is false"},
		"Worker by default":    {routed(""), "workers_dev is false"},
		"Worker on both":       {routed("workers_dev = true"), ""},
		"Worker with a route":  {routed("workers_dev = false").withManifest("[[route]]\nhost = 'a.example.com'"), ""},
		"Google":               {python(googleFunction, ""), "IAM"},
		"Google target":        {python("def quote(request): pass", "env.FUNCTION_TARGET = 'quote'"), "IAM"},
		"Google event":         {python(event, ""), ""},
		"Google chosen event":  {python(googleFunction+strings.Replace(event, "quote", "b", 1), "env.FUNCTION_TARGET = 'b'"), ""},
		"included authorizer":  {serverless("Resources: {A: {Type: AWS::ApiGateway::Authorizer}}"), "more.yml"},
		"included other thing": {serverless("Resources: {A: {Type: AWS::DynamoDB::Table}}"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(decision string, o Options) error {
				project := c.project.with(files{"perigee.toml": decision + "\n" + c.project["perigee.toml"]})
				return loadOrFail(t, project.write(t), o).checkRestriction()
			}

			if err := check("", Options{}); (err == nil) != (c.cause == "") || (err != nil && !strings.Contains(err.Error(), c.cause)) {
				t.Errorf("want %q, got %v", c.cause, err)
			}
			if c.cause == "" {
				return
			}
			for _, decision := range []string{"private = true", "private = false", "password_secret = 'PASSWORD'"} {
				if err := check(decision, Options{}); err != nil {
					t.Errorf("with %s: %v", decision, err)
				}
			}
			if err := check("", Options{Dev: true}); err != nil {
				t.Errorf("in development: %v", err)
			}
		})
	}
}

func TestSupabaseFunctionIsRefusedUnlessItVerifiesNoJWT(t *testing.T) {
	for config, isRefused := range map[string]bool{
		"":                                  true,
		"[functions.f]\nverify_jwt = true":  true,
		"[functions.g]\nverify_jwt = false": true,
		"[functions.f]\nverify_jwt = false": false,
	} {
		const entry = "supabase/functions/f/index.ts"
		dir := files{entry: worker, "supabase/config.toml": config}.write(t)
		fromTop := files{entry: worker, "supabase/config.toml": config, "perigee.toml": "source = '" + entry + "'"}.write(t)
		for _, path := range []string{filepath.Join(dir, filepath.Dir(entry)), filepath.Join(dir, entry), fromTop} {
			if _, _, err := describe(path); (err != nil) != isRefused || (isRefused && !strings.Contains(err.Error(), "verifies a JWT")) {
				t.Errorf("%s with %q: %v", path, config, err)
			}
		}
	}
}
