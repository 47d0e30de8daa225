package runtime_test

import (
	"context"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// TestPythonServesPlainAndWSGIHandlersAndReportsExceptions covers a plain handler, a WSGI application and the messages
// for errors.
func TestPythonServesPlainAndWSGIHandlersAndReportsExceptions(t *testing.T) {
	e := enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	start := func(script string) error {
		t.Helper()
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "app.py"), []byte(script), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := source.Bundle(dir, "app.py", source.Options{})
		if err != nil {
			t.Fatal(err)
		}
		r.Unload("py")
		return r.Load(t.Context(), "py", runtime.Spec{
			Function: "py", Digest: digest.Sum([]byte(script)), Limits: perigee.Limits{Memory: perigee.DefaultMemory},
			Program: &runtime.Program{
				Engine: e.Digest, Component: func(context.Context) ([]byte, error) { return e.Component() },
				Files: engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), map[string]string{"KEY": "s3cret"}),
			},
		})
	}
	if err := start(`
import os, random
from random import random as draw
asked, first = 0, draw()
class Closing:
    def __init__(self): self.closed = True
    def __enter__(self): pass
    def __exit__(self, *e): return self.closed
def handler(request):
    global asked
    with Closing(): # fails where the stack is not as C expects it
        raise OSError
    asked += 1
    number = draw()
    random.seed(5)
    if draw() != 0.6229016948897019 or number == first: raise ValueError(number)
    return [os.environ['KEY'], asked, number, request.method, request.query['a'], request.json()]
`); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for range 2 {
		w, _, err := invoke(t, r, "py", httptest.NewRequest("POST", "/x?a=b+c", strings.NewReader(`"ü"`)))
		got := strings.Split(strings.TrimSpace(w.Body.String()), ", ")
		if err != nil || len(got) != 6 || got[0] != `["s3cret"` || got[1] != "1" || got[4] != `"b c"` || got[5] != `"\u00fc"]` || seen[got[2]] {
			t.Fatalf("%d %q, %v", w.Code, got, err)
		}
		seen[got[2]] = true
	}
	if err := start(`
def app(environ, start_response):
    start_response('201 Created', [('X-Path', environ['PATH_INFO'])])
    yield environ['wsgi.input'].read().upper()
`); err != nil {
		t.Fatal(err)
	}
	if w, _, err := invoke(t, r, "py", httptest.NewRequest("PUT", "/a%20b", strings.NewReader("abc"))); err != nil || w.Code != 201 || w.Body.String() != "ABC" || w.Header().Get("X-Path") != "/a b" {
		t.Errorf("%d %q %v, %v", w.Code, w.Body, w.Header(), err)
	}
	if err := start(`
import logging, sys
def app(environ, start_response):
    try:
        raise ValueError('broken')
    except ValueError:
        if environ['PATH_INFO'] == '/uncaught': raise
        if environ['PATH_INFO'] == '/logged': logging.exception('request failed')
        start_response('500 Oops', [], sys.exc_info() if environ['PATH_INFO'] == '/exc_info' else None)
        return [b'sorry']
`); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"/uncaught": "ValueError: broken", "/logged": "ValueError: broken", "/exc_info": "ValueError: broken", "/chosen": ""} {
		if w, used, err := invoke(t, r, "py", get(path)); err != nil || w.Code != 500 || used.Exception != want {
			t.Errorf("%s: status %d, exception %q, %v; want 500 and %q", path, w.Code, used.Exception, err, want)
		}
	}
	for script, want := range map[string]string{
		"\nimport absent":   "absent is not in the bundle",
		"open('log', 'w')":  "Project files are read-only",
		"import tkinter":    "standard library that is not available",
		"\n\nx = 1 +":       `File "app.py", line 3`,
		"x = 1":             "has no entry point",
		"\n\nNone.anything": "File \"app.py\", line 3, in <module>\n    None.anything",
	} {
		if err := start(script); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", script, err, want)
		}
	}
}
