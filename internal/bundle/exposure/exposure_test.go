package exposure

import (
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
)

func TestStoredProgramHasSignsUntilItsBuildHasSeenThem(t *testing.T) {
	type files = map[string]string
	django := func(settings string) files {
		return files{
			"source/site/wsgi.py":     `os.environ.setdefault("DJANGO_SETTINGS_MODULE", "site.settings")`,
			"source/site/settings.py": settings,
			"source/lib/django/x.py":  "DEBUG = False",
		}
	}
	const limit = `"http://local.ratelimit.internal/?namespace=1"`
	const supabaseKey = `perigeeDeno.env.get("SUPABASE_ANON_KEY")`

	for name, c := range map[string]struct {
		source string
		files  files
		want   Signs
	}{
		"DEBUG":             {"site/wsgi.py", django("DEBUG = True\r\n"), Signs{DjangoDebug: true}},
		"DEBUG turned off":  {"site/wsgi.py", django("DEBUG = True\nDEBUG = False\n"), Signs{}},
		"DEBUG computed":    {"site/wsgi.py", django("DEBUG = 'DEV' in os.environ\n"), Signs{}},
		"DEBUG elsewhere":   {"app.py", files{"source/app.py": "DEBUG = True\n"}, Signs{}},
		"rate limit":        {"index.js", files{"source.js": limit}, Signs{RateLimit: true}},
		"rate limit on V8":  {"index.js", files{"v8/source.js": limit}, Signs{RateLimit: true}},
		"Supabase's path":   {"supabase/functions/f/index.ts", files{"source.js": ""}, Signs{PlatformAuth: true}},
		"Supabase's folder": {"index.ts", files{"source.js": supabaseKey}, Signs{PlatformAuth: true}},
		"Supabase's client": {"main.ts", files{"source.js": supabaseKey}, Signs{}},
		"Google":            {"main.py", files{"source/main.py": "import functions_framework\n@functions_framework.http"}, Signs{PlatformAuth: true}},
		"Google's events":   {"main.py", files{"source/main.py": "import functions_framework\n@functions_framework.cloud_event"}, Signs{}},
	} {
		m := &perigee.Manifest{Source: c.source}
		built := map[string][]byte{}
		for name, text := range c.files {
			built[name] = []byte(text)
		}
		stored := func() fstest.MapFS {
			program := fstest.MapFS{}
			for name, text := range built {
				program[name] = &fstest.MapFile{Data: text}
			}
			return program
		}

		if got := Unchecked(m, stored()); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
		MarkChecked(m, built)
		if got := Unchecked(m, stored()); got != (Signs{}) {
			t.Errorf("%s: got %+v after the build's check", name, got)
		}
	}
}
