package project

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

const (
	dailyAtRoot   = "[[on]]\ncron = '@daily'\n"
	dailyAtPath   = dailyAtRoot + "path = '/nightly'\n"
	lambdaHandler = "export const handler = async () => { await fetch('https://example.com'); };"
)

func packed(t *testing.T, f files, o Options) (*Project, error) {
	t.Helper()
	p, err := Load(f.write(t), o)
	if err == nil {
		_, err = p.Pack(nil)
	}
	return p, err
}

func TestOnlyItsTriggerRunsAJob(t *testing.T) {
	js := func(manifest, code string) files { return files{"perigee.toml": manifest, "index.js": code} }
	python := func(manifest, code string) files { return files{"perigee.toml": manifest, "app.py": code} }
	const withScheduled = "export default {\n  fetch() {},\n  async scheduled() {},\n}"
	const flaskWithLambda = "def app(environ, start_response): pass\ndef lambda_handler(event, context): pass"
	const refused, closed, open = "every visitor would run", `{"paths":["/nightly"]}`, "{}"
	preview := Options{Environment: perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "a"}}

	for name, c := range map[string]struct {
		files   files
		options Options
		want    string
	}{
		"no triggers":                   {files: js("", worker), want: "null"},
		"path":                          {files: js(dailyAtPath, worker), want: closed},
		"path in a preview":             {files: js(dailyAtPath, worker), options: preview, want: closed},
		"root":                          {files: js(dailyAtRoot, "export default () => console.log('scheduled for today')"), want: refused},
		"root in Python":                {files: python(dailyAtRoot, "def handler(request): pass"), want: refused},
		"root in development":           {files: js(dailyAtRoot, worker), options: Options{Dev: true}, want: `{"unprobed":true}`},
		"private root":                  {files: js("private = true\n"+dailyAtRoot, worker), want: `{"unprobed":true}`},
		"private path":                  {files: js("private = true\n"+dailyAtPath, worker), want: `{"paths":["/nightly"],"unprobed":true}`},
		"health":                        {files: js("health = '/nightly'\n"+dailyAtPath, worker), want: "each start would run"},
		"warm":                          {files: js("private = true\nwarm = '/'\n"+dailyAtRoot, worker), want: "each start would run"},
		"webhook":                       {files: js("[[on]]\nwebhook = 'github'\nsecret = 'S'\npath = '/hook'", worker), want: open},
		"webhook without a path":        {files: js("[[on]]\nwebhook = 'github'\nsecret = 'S'", worker), want: "every visitor could forge"},
		"webhook at the root":           {files: js("[[on]]\nwebhook = 'github'\nsecret = 'S'\npath = '/'", worker), want: open},
		"webhook of a Lambda handler":   {files: js("[[on]]\nwebhook = 'github'\nsecret = 'S'", lambdaHandler), want: `{"lambda_off":true}`},
		"Worker at the root":            {files: js(dailyAtRoot, withScheduled), want: open},
		"Worker with a path":            {files: js(dailyAtPath, withScheduled), want: open},
		"unrelated method":              {files: js(dailyAtPath, "class A { scheduled() {} }; export default () => new A()"), want: closed},
		"Deno.cron":                     {files: js(dailyAtRoot, "Deno.cron('a', '@daily', () => {}); Deno.serve(() => {})"), want: open},
		"Lambda":                        {files: js(dailyAtRoot, lambdaHandler), want: `{"lambda_off":true}`},
		"Lambda in a preview":           {files: js(dailyAtRoot, lambdaHandler), options: preview, want: `{"lambda_off":true}`},
		"Lambda in CommonJS":            {files: js(dailyAtPath, "function handler() {}; module.exports = { handler }"), want: `{"paths":["/nightly"],"lambda_off":true}`},
		"Lambda in Python":              {files: python(dailyAtRoot, "def lambda_handler(event, context): pass"), want: `{"lambda_off":true}`},
		"Lambda with HTTP":              {files: js("lambda.http = '2.0'\n"+dailyAtRoot+"[[on]]\nqueue = 'a'\npath = '/nightly'", lambdaHandler), want: closed},
		"named default export":          {files: js(dailyAtRoot, "export function handler() {}; export default handler"), want: refused},
		"Worker that exports a handler": {files: js(dailyAtRoot, "export function handler() {}\nexport default {\n  scheduled() {},\n  fetch() {},\n}"), want: open},
		"private app that is also a Lambda handler": {
			files: python("private = true\n"+dailyAtRoot, flaskWithLambda),
			want:  `{"unprobed":true,"lambda_off":true}`,
		},
		"app that is also a Lambda handler": {files: python(dailyAtPath, flaskWithLambda), want: `{"paths":["/nightly"],"lambda_off":true}`},
		"Wrangler": {want: open, files: files{
			"wrangler.toml": "name = 'a'\nmain = 'index.js'\ntriggers.crons = ['0 6 * * *', '0 7 * * *']",
			"index.js":      withScheduled,
		}},
		"Vercel": {want: `{"paths":["/api/job"]}`, files: files{
			"vercel.json": `{"crons": [{"path": "/api/job?a", "schedule": "0 6 * * *"}, {"path": "/", "schedule": "0 7 * * *"}]}`,
			"api/job.js":  "export function GET() {}",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, err := packed(t, c.files, c.options)
			if err != nil {
				if !strings.HasPrefix(err.Error(), c.want) {
					t.Errorf("got %v, want %s", err, c.want)
				}
			} else if got, _ := json.Marshal(p.Manifest.Jobs); string(got) != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestOnlyTheManifestOpensOrClosesALiveLambdaHandler(t *testing.T) {
	off := &perigee.Jobs{LambdaOff: true}
	for name, c := range map[string]struct {
		live     *perigee.Jobs
		manifest string
		refused  bool
	}{
		"served clients":          {nil, dailyAtRoot, true},
		"has chosen":              {nil, "lambda.http = 'off'\n" + dailyAtRoot, false},
		"has a route":             {nil, "route = [{ path = '/a' }]\n" + dailyAtRoot, false},
		"has no triggers":         {nil, "", false},
		"never served clients":    {off, dailyAtRoot, false},
		"loses its last schedule": {off, "", true},
	} {
		p, err := packed(t, files{"perigee.toml": c.manifest, "index.js": lambdaHandler}, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if err := p.CheckLambdaHTTP(&perigee.Manifest{Jobs: c.live}); (err != nil) != c.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}
