package project

import (
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// deployOver returns the manifest that a deploy stores.
func deployOver(t *testing.T, live *perigee.Manifest, project files) (*perigee.Manifest, error) {
	t.Helper()
	p := loadOrFail(t, project.write(t), Options{Name: "shop"})
	return p.Manifest, p.ConfirmAdoptions(live)
}

// printedLines returns the lines of a manifest in a message.
func printedLines(err error) string {
	return strings.Join(regexp.MustCompile(`(?m)^    .*\n`).FindAllString(err.Error(), -1), "")
}

func flyApp(settings string) files {
	return startedWith("node server.js").with(files{"fly.toml": flyService + settings})
}

func TestDormantFileNeedsConsentOnce(t *testing.T) {
	old, _ := deployOver(t, nil, startedWith("node server.js"))
	project := flyApp("http_service.checks = [{path = '/up'}]\nenv.LOGIN = 'on'")

	_, refusal := deployOver(t, old, project)
	if refusal == nil || printedLines(refusal) != "    adopt.health = true\n    adopt.variables = true\n" {
		t.Fatalf("got %v", refusal)
	}

	declined, err := deployOver(t, old, project.withManifest(strings.ReplaceAll(printedLines(refusal), "true", "false")))
	if err != nil || len(declined.Env) > 0 || declined.Health != "" {
		t.Errorf("declined: got %+v, %v", declined, err)
	}
	if _, err := deployOver(t, declined, project); err == nil {
		t.Error("the settings apply as soon as the lines that decline them are gone")
	}

	accepted, err := deployOver(t, old, project.withManifest(printedLines(refusal)))
	if err != nil || accepted.Env["LOGIN"] != "on" || accepted.Health != "/up" {
		t.Errorf("accepted: got %+v, %v", accepted, err)
	}

	created, _ := deployOver(t, nil, project)
	emptied, _ := deployOver(t, accepted, flyApp(""))
	for _, live := range []*perigee.Manifest{accepted, created, emptied} {
		if m, err := deployOver(t, live, flyApp("env.THEME = 'dark'")); err != nil || m.Env["THEME"] != "dark" {
			t.Errorf("after a change of the file: got %v, %v", m.Env, err)
		}
	}
}

func TestFileThatChangesNothingNeedsNoConsent(t *testing.T) {
	const copied = "env.LOGIN = 'on'"
	old, _ := deployOver(t, nil, startedWith("node server.js").withManifest(copied))
	if _, err := deployOver(t, old, flyApp(copied)); err != nil {
		t.Error(err)
	}

	stale := flyApp("env.LOGIN = 'off'")
	overridden, err := deployOver(t, old, stale.withManifest(copied))
	if err != nil || overridden.Env["LOGIN"] != "on" {
		t.Errorf("got %v, %v", overridden.Env, err)
	}
	if _, err := deployOver(t, overridden, stale); err == nil {
		t.Error("the file's value applies as soon as the manifest's is gone")
	}
}

func TestEnvironmentGetsPlatformVariablesOnlyIfItInheritsThem(t *testing.T) {
	for table, want := range map[string]string{"": "", "inherit = ['env']": "production"} {
		project := flyApp("env.BUCKET = 'production'").withManifest("name = 'shop'\n[environments.staging]\n" + table)
		p := loadOrFail(t, project.write(t), Options{Environment: perigee.Environment{Name: "staging"}})
		if got := p.Manifest.Env["BUCKET"]; got != want {
			t.Errorf("with %q, got %q", table, got)
		}
	}
}

func TestHealthPathOfAPlatformApplies(t *testing.T) {
	for _, project := range []files{
		flyApp("checks.a = {type = 'http', path = 'up?deep=1', port = 8080}"),
		{"index.js": worker, "fly.toml": "services = [{ports = [{}], http_checks = [{path = '/up'}]}]"},
		{"index.js": worker, "render.yaml": "services: [{type: web, healthCheckPath: /up}]"},
	} {
		expectPacked(t, project, `"health":"/up"`)
		expectPacked(t, project.withManifest("health = ''"), `!"health"`)
	}
	expectPacked(t, flyApp("checks.a = {type = 'http', path = '/metrics', port = 9091}"), `!"health"`)
}

func TestTimeZoneIsRefusedWhereItHasNoEffect(t *testing.T) {
	const tokyo, accepted = "env.TZ = 'Asia/Tokyo'\n", "!time_zone = false"
	for _, project := range []files{{"index.js": worker}, {"app.py": ""}} {
		expectPacked(t, project.withManifest(tokyo), "refused", "adopt.time_zone = false")
		expectPacked(t, project.withManifest(tokyo+"adopt.time_zone = false"), accepted)
		expectPacked(t, project.withManifest("env.TZ = 'Etc/UTC'"), accepted)
	}
	expectPacked(t, files{"index.js": worker}.withManifest(tokyo+"runtime = 'v8'"), "refused", "TZ")
	expectPacked(t, flyApp(tokyo), "refused", "TZ")
	expectPacked(t, wranglerProject(`"name": "a", "vars": {"TZ": "Asia/Tokyo"}`), `"time_zone":false`)

	for settings, want := range map[string]string{
		"TIME_ZONE = 'Asia/Tokyo'\nUSE_TZ = False":                  "refused",
		"TIME_ZONE = env('ZONE', 'Asia/Tokyo')\nday = date.today()": "refused",
		"TIME_ZONE = 'Asia/Tokyo'\nnow = timezone.now()":            accepted,
		"TIME_ZONE = 'UTC'\nUSE_TZ = False":                         accepted,
	} {
		expectPacked(t, files{"app.py": "", "settings.py": "DATABASES = {}\n" + settings}, want)
	}
}

func TestVercelCronsBesideAServerAreRefused(t *testing.T) {
	project := builtWith("nuxt", "", files{nitroServer: listeningServer, "vercel.json": `{"crons": [{"path": "/job?a=1", "schedule": "0 5 * * *"}]}`})
	const line = `on = [{ cron = "0 5 * * *", path = "/job" }]`
	expectPacked(t, project, "refused", line)
	expectPacked(t, project.withManifest(line), `"path":"/job"`, "!would never run")
	expectPacked(t, project.withManifest("adopt.schedules = false"), `!"cron"`)
}
