package runtime_test

import (
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestJavaScriptClientsAskForNewConnectionsAsInNode(t *testing.T) {
	checkNewConnections(t, 8, programSpec(t, "app.js", `import http from 'node:http';
		const get = (path, options) => new Promise((done, fail) => http.get('http://a.test' + path, options, done).on('error', fail));
		export default async () => {
			await fetch('http://a.test/pooled');
			await fetch('http://a.test/pooled', { headers: { Connection: 'keep-alive' } });
			await fetch('http://a.test/new', { headers: { Connection: 'close' } });
			await get('/pooled', {});
			await get('/pooled', { agent: new http.Agent({ keepAlive: true }) });
			await get('/new', { agent: false });
			await get('/new', { agent: new http.Agent() });
			await get('/new', { headers: { Connection: 'close' } });
			return new Response('done');
		}`, source.Options{}, nil))
}

func TestPythonClientsAskForNewConnectionsAsInCPython(t *testing.T) {
	enginetest.Python(t)
	checkNewConnections(t, 3, programSpec(t, "app.py", `from http.client import HTTPConnection
from urllib.request import urlopen

def handler(request):
    urlopen('http://a.test/new').close()
    for path, headers in ('/pooled', {}), ('/new', {'Connection': 'close'}):
        connection = HTTPConnection('a.test')
        connection.request('GET', path, headers=headers)
        connection.getresponse().read()
    return 'done'
`, source.Options{}, nil))
}

// checkNewConnections runs a program whose requests must ask for a new connection only at the path /new.
func checkNewConnections(t *testing.T, requests int, spec runtime.Spec) {
	sent := 0
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		sent++
		if asks := req.Close || req.Header.Get("Connection") == "close"; asks != (req.URL.Path == "/new") {
			t.Errorf("request %d, for %s: asks for a new connection: %t", sent, req.URL.Path, asks)
		}
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "client", spec); err != nil {
		t.Fatal(err)
	}
	if _, used, err := invoke(t, r, "client", get("/")); err != nil || used.Exception != "" || sent != requests {
		t.Errorf("sent %d of %d requests: %v %s", sent, requests, err, used.Exception)
	}
}
