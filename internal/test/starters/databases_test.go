package starters

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// Django needs Python 3.12 or later.
const (
	pipInstall     = "mkdir $NAME; cd $NAME; python3 -m venv .venv; .venv/bin/pip install -q --no-compile "
	startProject   = "\n.venv/bin/django-admin startproject shop ."
	djangoPackage  = "django==6.1.4"
	packagesOfSite = djangoPackage + " whitenoise==6.12.0 gunicorn==27.0.1 'psycopg[binary]==3.3.11' dj-database-url==3.2.0"
)

// databaseStarters keep their guests in SQL. FastAPI and Go have no generator for that, so their code is in testdata.
var databaseStarters = []starter{
	{name: "django", generate: pipInstall + djangoPackage + startProject, check: checkDjango},
	{name: "django-container", generate: pipInstall + packagesOfSite + startProject, check: checkDjangoInContainer},
	{name: "fastapi", generate: pipInstall + "'fastapi[standard]==0.170.9' sqlmodel==0.0.67", check: checkFastAPIWithSQLite},
	{name: "go", generate: "mkdir $NAME; cd $NAME; go mod init guests; go get github.com/mattn/go-sqlite3@v1.14.55", check: checkGo},
}

func checkDjango(a *app) {
	routeDjangoGuests(a)
	a.addPrintedLines(a.refusal())
	checkDataLasts(a, "shop/guests.py")
	a.browse(page{URL: a.origin("https") + "/admin/"})
}

func checkFastAPIWithSQLite(a *app) {
	a.addPrintedLines(a.refusal())
	checkDataLasts(a, "main.py")
}

func checkGo(a *app) {
	a.addPrintedLines(a.refusal())
	checkDataLasts(a, "main.go")
}

// checkDjangoInContainer takes its settings and the container's keys from the guide.
func checkDjangoInContainer(a *app) {
	must(a.t, os.CopyFS(a.dir, os.DirFS(a.testdata("django"))))
	routeDjangoGuests(a)
	a.t.Setenv("PATH", filepath.Join(a.dir, ".venv", "bin")+":"+os.Getenv("PATH"))
	a.shell("python -m pip freeze >requirements.txt; echo .venv >.perigeeignore")
	appendToFile(a.t, filepath.Join(a.dir, "shop", "settings.py"), djangoGuideBlock(a, "import os")+djangoGuideBlock(a, "import dj_database_url"))

	startPostgres(a)
	appendToFile(a.t, filepath.Join(a.dir, "perigee.toml"), djangoGuideBlock(a, "build =")+`
name     = "django-container"
release  = "python manage.py migrate"
outbound = ["tcp://`+a.postgresAddr+`"]

[env]
ALLOWED_HOSTS = "django-container.perigee.internal"
DATABASE_URL  = "postgresql://shop@`+a.postgresAddr+`/postgres"
PYTHONPATH    = "/app/packages"
SECRET_KEY    = "test"

[limits]
memory = "256MiB"
`)
	a.useLocalImage("python313")
	checkDataLasts(a, "shop/guests.py")
}

func routeDjangoGuests(a *app) {
	a.edit("shop/urls.py", `(?m)^urlpatterns = \[`, "from .guests import guests\n$0 path('guests', guests),")
}

// djangoGuideBlock returns the example that begins with a text.
func djangoGuideBlock(a *app, start string) string {
	guide, err := os.ReadFile("../../../docs/start/django.md")
	must(a.t, err)
	match := regexp.MustCompile("```\\w+\n(" + start + "[^`]*)").FindSubmatch(guide)
	if match == nil {
		a.t.Fatalf("the guide has no example that begins with %q", start)
	}
	return string(match[1])
}

// startPostgres runs a server until the test ends. PostgreSQL refuses to run as root.
func startPostgres(a *app) {
	const control = `as=; [ "$(id -u)" != 0 ] || { chown nobody "$1"; as="runuser -u nobody --"; }
		cd "$1"; control() { $as "$(pg_config --bindir)/pg_ctl" -D data "$@"; }; `

	_, port, err := net.SplitHostPort(a.postgresAddr)
	must(a.t, err)
	dir, err := os.MkdirTemp("", "postgres") // other users cannot enter t.TempDir
	must(a.t, err)
	a.t.Cleanup(func() { os.RemoveAll(dir) })

	a.shell(control+`control init -o "-U shop -E UTF8 --no-locale --no-sync"; control start -l log -o "-h 127.0.0.1 -p $2 -k $1"`, dir, port)
	a.t.Cleanup(func() { must(a.t, exec.Command("bash", "-c", control+"control stop", "bash", dir).Run()) })
}

// checkDataLasts submits the form before and after an edit of its source.
func checkDataLasts(a *app, source string) {
	if output := a.deploy(); printedAddition.MatchString(output) {
		a.t.Error("the deploy asks for a second step")
	}
	secure, plain := a.origin("https")+"/guests", a.origin("http")+"/guests"
	a.browse(page{URL: secure, Heading: "First edition", Name: "Zoë", Output: "Zoë"}, page{URL: plain, Name: "Ada", Output: "Zoë, Ada"})

	a.edit(source, "First edition", "Second edition")
	a.deploy()
	a.browse(page{URL: secure, Heading: "Second edition", Name: "Linus", Output: "Zoë, Ada, Linus"})
}

var printedAddition = regexp.MustCompile(`(?m)^Add to the (?:top|end) of (\S+):((?:\n    .*)+)`)

// addPrintedLines appends each block of a message to its file. A starter has no manifest yet, so its top is its end.
func (a *app) addPrintedLines(message string) {
	a.t.Helper()
	blocks := printedAddition.FindAllStringSubmatch(message, -1)
	if blocks == nil {
		a.t.Fatal("the message has no lines to add")
	}
	for _, block := range blocks {
		appendToFile(a.t, filepath.Join(a.dir, block[1]), strings.ReplaceAll(block[2], "\n    ", "\n")+"\n")
	}
}
