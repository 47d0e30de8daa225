package dev

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/join"
)

const printsAddress = `export default async (request) => new Response(
	[request.url, request.headers.get('origin'), request.headers.get('x-perigee-dev-host')].join(' '),
	{ headers: { 'cache-control': 'max-age=600' } });`

func TestFunctionSeesAddressOfBrowser(t *testing.T) {
	cfg := Config{Regions: []string{"fra", "ams"}, Projects: []Project{
		scriptProject(t, "cached", printsAddress, "cache.enabled = true"),
		scriptProject(t, "far", printsAddress, "placement.pin = ['ams']", "route = [{host = '*.shop.test', path = '/api', strip_prefix = true}]"),
	}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		for _, host := range []string{"localhost:8080", "shop.localhost:8080", "[::1]:3000", "localhost:8080"} {
			expectBody(t, functions[0].URL+"/a?b", host, "http://"+host+"/a?b")
			expectBody(t, functions[1].URL+"/api/a", host, "http://"+host+"/a http://"+host)
		}
	})
}

func TestFunctionCanSeeAddressOfRoute(t *testing.T) {
	cfg := Config{Regions: []string{"fra"}, RouteHost: true, Projects: []Project{scriptProject(t, "shop", printsAddress)}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		expectBody(t, functions[0].URL, "localhost:8080", "https://shop.localhost/ https://shop.localhost")
	})
}

func TestFunctionThatInsistsOnHTTPSSeesAddressOfRoute(t *testing.T) {
	const code = `export default ({ url }) => url.startsWith('http:') ? Response.redirect(url.replace('http:', 'https:'), 301) : new Response(url);`
	cfg := Config{Regions: []string{"fra"}, Projects: []Project{scriptProject(t, "shop", code)}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		expectBody(t, functions[0].URL+"/a?b", "", "https://shop.localhost/a?b")
	})
}

// The functions use each other, so one of them must be deployed twice.
func TestFunctionsCallEachOtherAndShareStores(t *testing.T) {
	const web = `export default async (request, env) => {
		await env.CARTS.put('anna', 'tea');
		return fetch('http://api.internal/');
	};`
	const api = `export default async (request, env) => new Response(await env.CARTS.get('anna'));`
	cfg := Config{Regions: []string{"fra"}, Projects: []Project{
		scriptProject(t, "web", web, "outbound = ['fn:api']", "state.carts.allowed_functions = ['api']"),
		scriptProject(t, "api", api, "state.carts.function = 'web'"),
	}}
	withSession(t, cfg, func(functions []FunctionInfo) { expectBody(t, functions[0].URL, "localhost", "tea") })
}

func TestFunctionReadsRequestWhileItResponds(t *testing.T) {
	const code = `export default (request) => new Response(request.body);`
	cfg := Config{Regions: []string{"fra"}, Projects: []Project{scriptProject(t, "echo", code)}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		for _, size := range []int{100_000, 3_000_000} {
			want := strings.Repeat("x", size)
			// The pause lets the response begin before the request ends.
			body := io.MultiReader(strings.NewReader(want[:1000]), pause(300*time.Millisecond), strings.NewReader(want[1000:]))
			resp, err := http.Post(functions[0].URL, "text/plain", body)
			if err != nil {
				t.Errorf("%d bytes: %v", size, err)
				continue
			}
			got, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || string(got) != want {
				t.Errorf("got %d of %d bytes, with status %d and error %v", len(got), size, resp.StatusCode, err)
			}
		}
	})
}

func TestConnectionSurvivesUnreadRequestBody(t *testing.T) {
	const code = `export default () => new Response('ignored');`
	cfg := Config{Regions: []string{"fra"}, Projects: []Project{scriptProject(t, "deaf", code)}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		for range 5 {
			body := io.MultiReader(strings.NewReader("first"), pause(50*time.Millisecond), strings.NewReader("second"))
			resp, err := http.Post(functions[0].URL, "text/plain", body)
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || string(got) != "ignored" {
				t.Errorf("got %q, with status %d and error %v", got, resp.StatusCode, err)
			}
		}
	})
}

// Clients such as curl stop sending when they see a refusal.
func TestRefusalEndsWithoutTheRestOfTheUpload(t *testing.T) {
	const code = `export default () => new Response(new Blob(['too large']).stream(), { status: 413 });`
	cfg := Config{Regions: []string{"fra"}, Projects: []Project{scriptProject(t, "picky", code)}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		for _, start := range []string{
			"Content-Length: 1000\r\n\r\nx",
			"Content-Length: 5000000\r\n\r\nx",
			"Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
		} {
			conn, err := net.Dial("tcp", strings.TrimPrefix(functions[0].URL, "http://"))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(time.Minute)) // the connection is open
			fmt.Fprint(conn, "POST / HTTP/1.1\r\nHost: localhost\r\n", start)

			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatalf("%q: %v", start, err)
			}
			if got, err := io.ReadAll(resp.Body); err != nil || string(got) != "too large" {
				t.Fatalf("%q: got %q, with status %d and error %v", start, got, resp.StatusCode, err)
			}
			if !resp.Close {
				t.Errorf("%q: the response does not say that the connection will close", start)
			}
		}
	})
}

func TestFunctionSeesQueryThatGoCannotParse(t *testing.T) {
	cfg := Config{Regions: []string{"fra"}, Projects: []Project{scriptProject(t, "shop", printsAddress)}}
	withSession(t, cfg, func(functions []FunctionInfo) {
		const query = "/?size=1;color=2&discount=10%&a=1"
		expectBody(t, functions[0].URL+query, "localhost", "http://localhost"+query+" http://localhost")
	})
}

// pause is an empty reader that is slow to end.
type pause time.Duration

func (p pause) Read([]byte) (int, error) {
	time.Sleep(time.Duration(p))
	return 0, io.EOF
}

func scriptProject(t *testing.T, name, code string, keys ...string) Project {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "app.js"), code)
	write(t, filepath.Join(dir, "perigee.toml"), "name = '"+name+"'\nsource = 'app.js'\n"+strings.Join(keys, "\n"))
	return Project{Dir: dir}
}

// withSession calls test as the command of a session.
func withSession(t *testing.T, cfg Config, test func([]FunctionInfo)) {
	need.Long(t)
	enginetest.CodeDir(t) // skips with -short
	defer slog.SetDefault(slog.Default())

	cfg.Address, _ = ParseAddress("") // the default is valid
	cfg.Context, cfg.Stdout, cfg.Stderr = ContextName, t.Output(), t.Output()
	cfg.SaveContext = func(*join.LoggedIn) (string, func(), error) { return t.TempDir(), func() {}, nil }
	cfg.Command = func(functions []FunctionInfo) error {
		test(functions)
		return nil
	}
	if err := Run(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
}

// expectBody sends a request as a page on host would.
func expectBody(t *testing.T, url, host, want string) {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil) // the URL is valid
	r.Host = host
	r.Header.Set("Origin", "http://"+host)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if got := strings.TrimSpace(string(body)); err != nil || got != want {
		t.Errorf("%s: got %q, %v, want %q", url, got, err, want)
	}
}
