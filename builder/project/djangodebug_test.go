package project

import (
	"strings"
	"testing"
)

func TestDjangoDebugIsRefusedIfItIsCertain(t *testing.T) {
	const (
		settings = "DEBUG = True\nALLOWED_HOSTS = ['*']\n"
		manifest = "source = 'shop/wsgi.py'\n"
		wsgi     = "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings')\napplication = get_wsgi_application()"
	)
	project := files{"perigee.toml": manifest, "shop/__init__.py": "", "shop/wsgi.py": wsgi, "shop/settings.py": settings}
	expectPacked(t, project, "refused", "DEBUG is on", "end of shop/settings.py:\n    DEBUG = False")

	for _, change := range []files{
		{"perigee.toml": manifest + "django_debug = true"},
		{"shop/settings.py": settings + "DEBUG = False"},
		{"shop/settings.py": settings + "from .local import *", "shop/local.py": "DEBUG = False"},
		{"shop/wsgi.py": strings.Replace(wsgi, "shop.settings", "shop.production", 1)},
	} {
		expectPacked(t, project.with(change), "!DEBUG")
	}

	p := loadOrFail(t, project.write(t), Options{})
	p.checkDjangoDebugInContainer()
	if len(p.refusals) != 1 {
		t.Errorf("a container's refusals are %q", p.refusals)
	}
}
