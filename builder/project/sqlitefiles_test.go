package project

import "testing"

const sqliteHeader = "SQLite format 3\x00"

func TestPythonAppIsToldTheLinesThatKeepItsSQLiteFile(t *testing.T) {
	const connect, silent = "sqlite3.connect('app.db')", "!cannot keep data"

	for _, tc := range []struct {
		project files
		want    string
	}{
		{files{"app.py": connect}, `sql.main.file = "app.db"`},
		{files{"app.py": "sqlite3.connect('file:/tmp/App.DB?mode=rwc')"}, `sql.main.file = "/tmp/App.DB"`},
		{files{"app.py": "name = 'notes.db'\r\ncreate_engine(f'sqlite:///{name}')"}, `sql.main.file = "notes.db"`},
		{files{"app.py": "create_engine('sqlite+aiosqlite:///./data/a.sqlite')"}, `sql.main.file = "data/a.sqlite"`},
		{files{"app.py": "import flask_sqlalchemy\nURL = 'sqlite:///app.db'"}, `sql.main.file = "instance/app.db"`},
		{files{"app.py": "", "data/app.db": sqliteHeader}, `sql.main.file = "data/app.db"`},
		{files{"app.py": "sqlite3.connect(DATA / 'app.db')", "data/app.db": sqliteHeader}, "!sql.db2"},
		{files{"app.py": connect, "perigee.toml": "[sql.main]"}, `sql.db2.file = "app.db"`},

		{files{"app.py": connect, "perigee.toml": "sql.main.file = 'app.db'"}, silent},
		{files{"app.py": connect, "app.db": sqliteHeader, "perigee.toml": "include = ['app.db']"}, silent},
		{files{"app.py": connect, "perigee.toml": "outbound = ['tcp://db.example.com:5432']"}, silent},
		{files{"app.py": "# " + connect, "tests/test_app.py": connect}, silent},
		{files{"app.py": connect, "perigee.toml": "adopt.disk = false"}, silent},
		{files{"app.py": "getLogger('app.db')"}, silent},
	} {
		if tc.want == silent {
			expectPacked(t, tc.project, silent)
		} else {
			expectPacked(t, tc.project, "refused", tc.want)
		}
	}
}

func TestJavaScriptAppIsToldHowToKeepItsSQLiteDatabase(t *testing.T) {
	const line = "add the line [sql.main]"

	expectPacked(t, files{"index.js": "import 'node:sqlite'"}, "refused", line)
	expectPacked(t, files{"index.js": "import 'bun:sqlite'"}, "refused", line)

	native := files{"index.js": "import 'better-sqlite3'", "node_modules/better-sqlite3/index.js": "load()"}
	expectPacked(t, native, line)
	expectPacked(t, native.with(files{"package.json": `{"dependencies": {"better-sqlite3": "1", "pg": "1"}}`}), line)

	native["package.json"] = `{"dependencies": {"better-sqlite3": "1"}}`
	expectPacked(t, native, "refused", line)
	expectPacked(t, native.withManifest("adopt.disk = false"), line)
}

func TestDjangoProjectIsToldAllMissingSettingsAtOnce(t *testing.T) {
	const settings = `ALLOWED_HOSTS = []
INSTALLED_APPS = ['django.contrib.staticfiles']
DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': BASE_DIR / 'db.sqlite3'}}
STATIC_URL = 'static/'
`
	const manifestLines = `
    build = "python3 manage.py collectstatic --noinput"
    files = "staticfiles"
    release = "manage.py migrate --noinput"
    sql.main.file = "db.sqlite3"
`
	project := files{"app.py": "", "manage.py": "", "site/settings.py": settings}
	expectPacked(t, project, "refused", manifestLines+"Add to the end of site/settings.py:", "ALLOWED_HOSTS = ['*']", "STATIC_ROOT = 'staticfiles/static'")

	project["site/settings.py"] = settings + "DATABASES['default'] = dj_database_url.config()"
	expectPacked(t, project, "!sql.main.file")

	project["site/settings.py"], project["db.sqlite3"] = settings, sqliteHeader
	expectPacked(t, project, "refused", manifestLines)

	project["site/settings.py"] += "ALLOWED_HOSTS = ['*']\nSTATIC_ROOT = 'staticfiles/static'"
	project["perigee.toml"], project["staticfiles/static/a.css"] = manifestLines, ""
	expectPacked(t, project, "!needs more settings")
}

func TestDjangoProjectIsToldToCollectAndMigrate(t *testing.T) {
	project := files{"app.py": "", "manage.py": "", "site/settings.py": `DATABASES = {'default': dj_database_url.config()}
INSTALLED_APPS = ['django.contrib.auth', 'django.contrib.staticfiles']
MIDDLEWARE = ['whitenoise.middleware.WhiteNoiseMiddleware']
STATIC_URL = 'static/'
STATIC_ROOT = os.path.join(BASE_DIR, 'collected')
`}
	const collect, migrate = `build = "python3 manage.py collectstatic --noinput"`, `release = "manage.py migrate --noinput"`
	expectPacked(t, project, "refused", collect, migrate, "!files =")
	expectPacked(t, project.with(files{"collected/a.css": ""}), "!collectstatic", "nothing applies its migrations")
	expectPacked(t, project.withManifest(collect+"\n"+migrate), "!needs more settings")
	expectPacked(t, project.withManifest("build = ''\nrelease = ''"), "!needs more settings")
}
