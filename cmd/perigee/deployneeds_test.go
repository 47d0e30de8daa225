package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
)

const (
	databaseURL = "postgres://anna:hunter2@db.example.com/shop"
	missingRule = `DATABASE_URL names a database .* list "tcp://db.example.com:5432" under outbound`
	noPassword  = "!anna|hunter2"
	noLack      = "!names a database|not deployed|is not set|cannot compare"
)

func TestFirstDeployWithForbiddenDatabaseIsRefused(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	variable := "env.DATABASE_URL = '" + databaseURL + "'"
	s.expect(1, "deploy "+s.project("shop", variable), "", missingRule, "--allow-missing", noPassword)
	s.expect(0, "check "+s.project("shop", variable), "", "warning: "+missingRule, noPassword)
	s.expect(0, "deploy --dry-run "+s.project("shop", variable), "", "warning: "+missingRule)
	s.expect(0, "deploy --allow-missing "+s.project("old", variable), "", "warning: "+missingRule)
	s.expect(0, "deploy "+s.project("edge", variable, "outbound = ['*']"), "", "warning: "+missingRule+".*unless the driver uses HTTPS")

	const secret = "secrets = ['DATABASE_URL']"
	dir := s.project("shop", secret, "outbound = ['fn:old']")
	s.expect(0, "secret set shop DATABASE_URL --dir "+dir, databaseURL)
	s.expect(1, "deploy --rollout all "+dir, "", missingRule, noPassword)
	s.expect(0, "deploy --allow-missing "+dir, "", "warning: "+missingRule, noPassword)
	s.expect(0, "deploy --rollout all "+s.project("shop", secret), "", "warning: "+missingRule)
	s.expect(0, "show shop --json", "", "!tcp://")

	s.expect(0, "deploy --rollout all "+s.project("shop", secret, "outbound = ['tcp://db.example.com:5432']"), "", noLack)
	s.expect(0, "secret set shop DATABASE_URL", "postgres://anna:hunter2@new.example.com", `warning: .*"tcp://new.example.com:5432"`, noPassword)
	s.expect(0, "rollback shop", "")

	// A preview inherits no rule for TCP.
	dir = s.project("shop", secret, "outbound = ['tcp://db.example.com:5432']")
	s.expect(0, "secret set shop DATABASE_URL --all-previews --dir "+dir, databaseURL)
	s.expect(0, "deploy "+dir+" --preview cart", "", "warning: "+missingRule+` in \[environments.preview\]`)
}

func TestFirstDeployWithMissingServiceIsRefused(t *testing.T) {
	s, backup := newOperatorShell(t, 1, t.TempDir()), filepath.Join(t.TempDir(), "nightly.backup")
	const missing = "shop calls the function mailer, which is not deployed"
	shop := s.project("shop", "outbound = ['fn:mailer', 'fn:shop']")
	s.expect(1, "deploy "+shop, "", missing, "!function shop,")
	s.expect(0, "deploy --allow-missing "+shop, "", "warning: "+missing)
	s.expect(0, "deploy "+shop, "", "warning: "+missing)

	s.expect(0, "backup create "+backup, "")
	s.remove("shop", "")
	s.expect(0, "restore "+backup+" --function shop", "")

	mailer := s.project("mailer", "outbound = ['fn:shop']")
	s.expect(0, "deploy "+mailer, "", noLack)
	s.expect(1, "deploy --env staging "+shop, "", `function mailer-staging, .*\[environments.staging\]`, "!function shop-staging,")
	s.expect(0, "deploy --env staging --allow-missing "+mailer, "")
	s.expect(0, "deploy --env staging "+shop, "", noLack)

	// A preview calls the first of the listed environments that is deployed.
	out := s.expect(0, "deploy "+shop+" --preview cart", "", "warning: .*function mailer-preview-cart")
	_, callee, _ := strings.Cut(out, "calls the function ")
	callee, _, _ = strings.Cut(callee, ",")
	s.expect(0, "deploy "+s.project("shop", "environments.preview.outbound = ['fn:"+callee+"', 'fn:mailer-staging']")+" --preview cart", "", noLack)
}

func TestHostInSecretStaysInsideResidency(t *testing.T) {
	s := newOperatorShell(t, 2, t.TempDir()) // the commands go to fra
	dir := s.project("clinic", "secrets = ['DATABASE_URL']", "placement.residency = ['ams']")
	s.expect(0, "secret set clinic DATABASE_URL --dir "+dir, databaseURL)
	s.expect(1, "deploy "+dir, "", `DATABASE_URL names a database .*"tcp://HOST:PORT"`, "!db.example.com")

	dir = s.project("shop", "secrets = ['DATABASE_URL']", "placement.pin = ['ams']")
	s.expect(0, "secret set shop DATABASE_URL --dir "+dir, databaseURL)
	s.expect(1, "deploy "+dir, "", missingRule)
}

// A key's scope is checked against the function in the path, so the manifest must not select the secrets of another.
func TestMissingRulesRefusesManifestThatClaimsSecretsOfPreviews(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	dir := s.project("shop", "secrets = ['DATABASE_URL']")
	s.expect(0, "secret set shop DATABASE_URL --all-previews --dir "+dir, databaseURL)

	m, err := loadProject(dir, project.Options{Environment: perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "cart"}})
	if err != nil {
		t.Fatal(err)
	}
	if missing, err := s.Operator().MissingRules(t.Context(), m); err != nil || len(missing) != 1 {
		t.Fatalf("the preview: got %v, %v", missing, err)
	}
	m.Name = "blog"
	if missing, err := s.Operator().MissingRules(t.Context(), m); err == nil {
		t.Errorf("another function: got %v", missing)
	}
}

func TestUnsetDatabaseURLIsNamedUnlessTheFunctionHasASubstitute(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	const unset = "warning: the code reads DATABASE_URL, which is not set"
	for settings, want := range map[string]string{
		"":                           unset,
		"secrets = ['REDIS_URL']":    unset,
		"secrets = ['DATABASE_URL']": noLack,
		"secrets = ['POSTGRES_URL']": noLack,
		"[sql.main]":                 noLack,
	} {
		dir := t.TempDir()
		write(t, filepath.Join(dir, "perigee.toml"), "name = 'shop'\nsource = 'app.js'\n"+settings)
		write(t, filepath.Join(dir, "app.js"), "export default (_, env) => new Response(env.DATABASE_URL ?? env.POSTGRES_URL)")
		write(t, filepath.Join(dir, "unused.js"), "process.env.MONGODB_URI")
		s.expect(0, "check "+dir, "", want, "!MONGODB_URI")
	}

	// The module does not contain the name, so this is another program.
	dir := s.project("tool")
	write(t, filepath.Join(dir, "seed.rs"), `env::var("DATABASE_URL")`)
	s.expect(0, "deploy --dry-run "+dir, "", noLack)
	write(t, filepath.Join(dir, "f.wasm"), pickyHandler()+"\x00\x0d\x0cDATABASE_URL") // a custom section
	s.expect(0, "deploy "+dir, "", unset)
}
