package runtime_test

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestBindingOfManyDatabasesChecksNamesAndOptionsBeforeItCalls(t *testing.T) {
	config := map[string]any{"bindings": []map[string]string{{"name": "T", "type": "databases", "resource": "tenants"}}}
	spec := javaScriptSpec(t, `export default async (request, { T }) => {
		const { method, args } = JSON.parse(new URL(request.url).searchParams.get('call'));
		try {
			if (method === 'replay') return new Response(T.replay(request, ...args)?.headers.get('perigee-replay') ?? 'here');
			const result = T[method](...args);
			return Response.json(await (method === 'get' ? result.prepare('SELECT 1').first() : result));
		} catch (error) {
			return new Response(error.code + ' ' + error);
		}
	}`, source.Options{Platform: source.Platform{Modules: []string{"databases"}, Data: map[string]any{"config": config}}})

	var called string
	var status int
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		called = r.Method + " " + strings.Replace(strings.TrimPrefix(r.URL.String(), "http://"), ".sql.internal", "", 1)
		body := `{"name": "acme"}`
		if status >= http.StatusBadRequest {
			body = `{"results": [], "error": {"message": "refused", "reason": "conflict"}}`
		} else if r.Method == http.MethodPost {
			body = `{"results": [{"rows": [{"n": 1}]}]}`
		}
		return &http.Response{StatusCode: status, Header: http.Header{}, ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body))}, nil
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		method, args string
		status       int
		called, want string
	}{
		{"get", `"a_1"`, 200, "POST a_1.tenants/run", `{"n":1}`},
		{"get", `"acme", {"jurisdiction": "eu"}`, 200, "POST acme.tenants/run?jurisdiction=eu", `{"n":1}`},
		{"get", `"acme"`, 404, "POST acme.tenants/run", "D1_ERROR: refused"},
		{"get", `"main.sql.internal/run#"`, 0, "", "invalid name"},
		{"get", `"Acme"`, 0, "", "invalid name"},
		{"get", `"acme-"`, 0, "", "invalid name"},
		{"get", `"acme\n"`, 0, "", "invalid name"},
		{"get", `"` + strings.Repeat("a", 64) + `"`, 0, "", "invalid name"},
		{"get", `null`, 0, "", "as a string"},
		{"get", `"acme", "eu"`, 0, "", "as an object"},
		{"create", `"acme", {"jurisdicton": "eu"}`, 0, "", "has no option jurisdicton"},
		{"create", `"acme", {"jurisdiction": ""}`, 0, "", "name of a jurisdiction"},
		{"create", `"acme", {"jurisdiction": "eu"}`, 201, "PUT tenants/names/acme?jurisdiction=eu", `{"name":"acme","existed":false}`},
		{"create", `"acme"`, 200, "PUT tenants/names/acme", `"existed":true`},
		{"create", `"acme"`, 409, "PUT tenants/names/acme", "conflict Error: refused"},
		{"info", `"acme"`, 404, "GET tenants/names/acme", "null"},
		{"info", `"../x"`, 0, "", "null"},
		{"delete", `"acme"`, 404, "DELETE tenants/names/acme", "false"},
		{"delete", `"acme"`, 200, "DELETE tenants/names/acme", "true"},
		{"delete", `""`, 0, "", "invalid name"},
		{"list", `{"after": "a&b", "limit": 5}`, 200, "GET tenants/names?after=a%26b&limit=5", "acme"},
		{"replay", `"acme"`, 0, "", "here"},
		{"replay", `"bell"`, 0, "", "database=tenants/bell"},
	} {
		called, status = "", c.status
		request := get("/?call=" + url.QueryEscape(`{"method": "`+c.method+`", "args": [`+c.args+`]}`))
		request.Header.Set("Perigee-Database", "tenants/acme")
		if w, _, err := invoke(t, r, "js", request); err != nil || called != c.called || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s(%s): called %q and got %q, %v; want %q and %q", c.method, c.args, called, w.Body, err, c.called, c.want)
		}
	}
}

// Rows in the snapshot would outlive the erasure of their tenant.
func TestStartupCannotReadTheDatabaseOfATenant(t *testing.T) {
	spec := javaScriptSpec(t, `const read = () => fetch('http://acme.tenants.sql.internal/run', { method: 'POST', body: '{}' })
			.then((response) => response.text(), () => 'refused');
		const atTopLevel = await read();
		let inWarmUp = 'refused';
		export default async (request) => {
			if (request.url.endsWith('/warm')) inWarmUp = await read();
			return new Response([atTopLevel, inWarmUp, await read()].join());
		}`, source.Options{Warm: []string{"/warm"}})
	spec.Outbound = roundTripperFunc(func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: 4, Body: io.NopCloser(strings.NewReader("rows"))}, nil
	})

	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	if w, _, err := invoke(t, r, "js", get("/")); err != nil || w.Body.String() != "refused,refused,rows" {
		t.Errorf("got %q, %v; want rows only in the request", w.Body, err)
	}
}
