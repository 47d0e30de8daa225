package project

import (
	"fmt"
	"regexp"
	"testing"
)

func TestWarningsNameTheProcfileCommandsThatDoNotRun(t *testing.T) {
	for text, want := range map[string]string{
		"web: gunicorn app:app\nrelease: flask db upgrade\n# worker: old":  "[]",
		"web: flask db upgrade; flask translate && gunicorn app:app\r\n":   "[`flask db upgrade` `flask translate`]",
		"web: sh -c 'cd src && ./manage.py migrate && gunicorn shop.wsgi'": "[`./manage.py migrate`]",
		"web: bin/start.sh\nworker: rq worker":                             "[`bin/start.sh` `rq worker`]",
	} {
		p := &Project{Dir: files{"Procfile": text}.write(t)}
		if got := fmt.Sprint(regexp.MustCompile("`.*?`").FindAllString(fmt.Sprint(p.procfileWarnings()), -1)); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
