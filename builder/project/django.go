package project

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

var (
	djangoSettingsPattern = regexp.MustCompile(`(?m)^(ALLOWED_HOSTS|DATABASES)\s*=`)

	// foreignHostsPattern matches a list with only local names and the domains of other platforms.
	foreignHostsPattern = regexp.MustCompile(`(?m)^ALLOWED_HOSTS\s*=\s*\[\s*` +
		`(["'](localhost|127\.0\.0\.1|0\.0\.0\.0|[\w.-]*\.(vercel\.app|now\.sh|herokuapp\.com|onrender\.com|fly\.dev))["'][\s,]*)*\]\s*(#.*)?$`)

	djangoStaticURLPattern = regexp.MustCompile(`(?m)^STATIC_URL\s*=\s*["']/?(\w[\w/-]*)/["']`)

	// djangoStaticRootPattern captures the last name in the directory's path, if that is a literal.
	djangoStaticRootPattern = regexp.MustCompile(`(?m)^\s*STATIC_ROOT\s*=(?:[^#\n]*["'/]([\w.-]+)/?["'])?`)

	// With the first of these setups, the app serves STATIC_ROOT. The second needs no such directory in the function.
	djangoServesRootPattern  = regexp.MustCompile(`(?i)whitenoise|django_(heroku|on_heroku)|document_root\W+(settings\.)?STATIC_ROOT`)
	djangoNeedsNoRootPattern = regexp.MustCompile(`storages\.backends|StaticFilesHandler|staticfiles_urlpatterns|WHITENOISE_USE_FINDERS\s*=\s*True`)
)

// djangoSettingsFile returns the module with Django's settings, or "". It prefers one that lists the hosts.
func djangoSettingsFile(modules map[string][]byte) (file string) {
	for _, name := range slices.Sorted(maps.Keys(modules)) {
		if foreignHostsPattern.Match(modules[name]) {
			return name
		}
		if djangoSettingsPattern.Match(modules[name]) {
			file = cmp.Or(file, name)
		}
	}
	return file
}

// warnAboutDjango names, in one message, all that a project needs beyond Django's development server. code is the text of
// its own modules, and databases are its undeclared SQLite files.
func (p *Project) warnAboutDjango(settingsFile string, code []byte, databases []string) {
	var problems, manifest, settings []string

	showsSecrets := p.hasUnacceptedDjangoDebug(settingsFile, code)
	if showsSecrets {
		problems = append(problems, djangoDebugProblem)
		settings = append(settings, djangoDebugRemedy)
	}

	// A second mention of the setting may extend the list.
	if bytes.Count(code, []byte("ALLOWED_HOSTS")) == 1 && foreignHostsPattern.Match(code) && !p.options.Dev {
		problems = append(problems, "ALLOWED_HOSTS has no host of your cluster, so Django answers 400 there")
		settings = append(settings, "ALLOWED_HOSTS = ['*']  # Gateways forward only the hosts of this function's routes.")
	}

	collect := fmt.Sprintf(`build = "%s manage.py collectstatic --noinput"`, p.localPython())
	lacksStaticRoot := p.lacksStaticRoot(code)
	if lacksStaticRoot {
		problems = append(problems, `STATIC_ROOT does not exist, so pages that use static files fail (if none does, set build = "")`)
		manifest = append(manifest, collect)
	} else if url := p.unservedStaticURL(code); url != "" {
		problems = append(problems, "nothing serves the static files, such as the admin's styles")
		settings = append(settings, fmt.Sprintf("STATIC_ROOT = 'staticfiles/%s'", url))
		manifest = append(manifest, collect, `files = "staticfiles"`)
	}

	hasModels := len(databases) > 0 || bytes.Contains(code, []byte("django.contrib.auth")) || len(p.glob("*/migrations/0*.py")) > 0
	if hasModels && p.Manifest.Release == "" && !p.isWritten("release") && exists(p.Dir, "manage.py") {
		problems = append(problems, `nothing applies its migrations (if you do that yourself, set release = "")`)
		manifest = append(manifest, `release = "manage.py migrate --noinput"`)
	}
	if len(databases) > 0 {
		problems = append(problems, databaseLoss(databases)+" ("+noDiskAdvice+")")
		manifest = append(manifest, p.databaseLines(databases)...)
	}
	if len(problems) == 0 {
		return
	}

	report := p.warn
	if showsSecrets || len(databases) > 0 || lacksStaticRoot {
		report = p.refuseDeploy
	}
	report("this Django project needs more settings:\n- %s%s%s\nSee docs/start/django.md.",
		strings.Join(problems, "\n- "), additionToManifest(manifest), additionTo("the end of "+settingsFile, settings))
}

// mayCollectStatic reports whether a project has static files, and nothing yet that takes care of them.
func (p *Project) mayCollectStatic(code []byte) bool {
	hasSetup := p.Manifest.Files != "" || p.Manifest.Build != "" || p.isWritten("build") || djangoNeedsNoRootPattern.Match(code)
	return !hasSetup && bytes.Contains(code, []byte("django.contrib.staticfiles")) && exists(p.Dir, "manage.py")
}

// lacksStaticRoot reports whether the app serves a directory that its own platform would fill with collectstatic.
func (p *Project) lacksStaticRoot(code []byte) bool {
	root := djangoStaticRootPattern.FindSubmatch(code)
	if root == nil || !p.mayCollectStatic(code) || !djangoServesRootPattern.Match(code) {
		return false
	}
	return len(p.glob("{,*/}"+cmp.Or(string(root[1]), "staticfiles")+"/*")) == 0
}

// unservedStaticURL returns STATIC_URL without its outer slashes if only the development server would serve it, or "".
func (p *Project) unservedStaticURL(code []byte) string {
	url := djangoStaticURLPattern.FindSubmatch(code)
	if url == nil || !p.mayCollectStatic(code) || djangoServesRootPattern.Match(code) {
		return ""
	}
	return string(url[1])
}

// localPython returns the command for the project's interpreter, whose virtual environment need not be active.
func (p *Project) localPython() string {
	for _, dir := range []string{".venv", "venv", "env"} {
		if exists(p.Dir, dir, "bin", "python") {
			return dir + "/bin/python"
		}
	}
	return "python3"
}

// checkDjangoContainer refuses a SQLite database that the node would not notice. The release command migrates a file
// in an instance of its own, so the server's file stays empty.
func (p *Project) checkDjangoContainer() {
	names, _ := fs.Glob(os.DirFS(p.Dir), "*/settings.py") // the pattern is valid
	for _, name := range names {
		code, _ := strict.ReadSource(filepath.Join(p.Dir, name)) // an unreadable file says nothing
		usesSQLite := bytes.Contains(code, []byte("django.db.backends.sqlite3")) && !p.mayUseDatabaseServer(code)
		files := slices.DeleteFunc(sqliteFilesIn(code, "."), pythonModulePattern.MatchString)
		if usesSQLite && len(files) > 0 && len(p.Manifest.Container.Scratch) == 0 && len(p.refusals) == 0 {
			p.refuseDeploy("%s names the SQLite file %s, which is lost when the container stops: use PostgreSQL (see docs/start/django.md), "+
				"list the file under container.scratch if it may be lost, or remove [container] and do the following%s",
				name, files[0], additionToManifest(p.databaseLines(files)))
		}
	}
}
