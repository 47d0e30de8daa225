package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/browser"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// TestWebsiteRecipesWork deploys the files of each recipe in docs/write/websites.md, and visits the result.
func TestWebsiteRecipesWork(t *testing.T) {
	need.Long(t)
	t.Parallel()
	checks := map[string]func(*recipe){
		"Require a password": checkPasswordRecipe,
		"Redirect a host or a path": func(r *recipe) {
			r.run("perigee deploy")
			r.visit("www.example.com/a%20b?c=d", "308 .*Location: https://example.com/a%20b\\?c=d\r")
			r.visit("example.com/blog/a?b", "302 .*Location: /news/a\\?b\r")
			r.visit("example.com/", "200 .*index.html")
			r.expect("perigee explain route www.example.com/a", "prints: redirects to https://example.com/a", r.env)
		},
		"Redirects and headers for static files": func(r *recipe) {
			r.run("perigee deploy")
			r.visit("shop.localhost/team", "301 .*Location: /about/\r")
			r.visit("shop.localhost/guides/a/b", "301 .*Location: /docs/a/b\r")
			r.visit("shop.localhost/fonts/a.woff2", "200 .*immutable.*X-Frame-Options: DENY")
			r.visit("shop.localhost/_redirects", "404 ")
		},
		"Allow only some addresses": func(r *recipe) {
			r.run("perigee deploy --timeout 10m")
			r.visit("shop.localhost/admin/", "403 ")
			r.visit("shop.localhost/admin/", "200 .*admin/index.html", "X-Forwarded-For", "203.0.113.7")
			r.visit("shop.localhost/", "200 ")
			for _, path := range []string{"/%61dmin/", "//admin/", "/a/../admin/", "/admin/index.html"} {
				r.visit("shop.localhost"+path, "(403|307) ")
			}
		},
		"Limit an action": func(r *recipe) {
			r.run("perigee deploy --timeout 10m")
			r.visit("shop.localhost/login", "429 .*Try again later")
			r.visit("shop.localhost/login", "200 ", "X-Forwarded-For", "203.0.113.7")
			r.visit("shop.localhost/", "200 ")
		},
		"Rate limiting": func(r *recipe) {
			r.run("perigee deploy")
			r.visit("shop.localhost/", "429 ", "X-Api-Key", "a")
			r.visit("shop.localhost/", "200 ", "X-Api-Key", "b")
		},
		"Show a maintenance page": func(r *recipe) {
			r.run("perigee deploy --timeout 10m")
			r.run(r.commands[0])
			r.visit("shop.localhost/", "503 .*Back soon")
			r.visit("shop.localhost/health", "200 ")
			r.run(r.commands[1])
			r.visit("shop.localhost/", "200 .*Welcome")
		},
		"A maintenance page for a static site": func(r *recipe) {
			r.run("mv public/_redirects . && perigee deploy && mv _redirects public && perigee deploy")
			r.visit("shop.localhost/admin/", "200 .*maintenance.html")
			r.run("perigee rollback shop")
			r.visit("shop.localhost/admin/", "200 .*admin/index.html")
		},
	}

	reader := newGuideReader(t)
	for _, section := range strings.Split(websiteRecipes(t), "\n## ")[1:] {
		title, text, _ := strings.Cut(section, "\n")
		t.Run(title, func(t *testing.T) {
			if checks[title] == nil {
				t.Fatal("the recipe has no test")
			}
			checks[title](newRecipe(t, *reader, text))
		})
	}
}

// protectedApp shows the credentials that reach it, also over a WebSocket.
const protectedApp = `export default (request) => {
  const seen = JSON.stringify([request.headers.get('authorization'), request.headers.get('cookie')]);
  if (!request.headers.get('upgrade')) return new Response(seen);
  const [client, server] = Object.values(new WebSocketPair());
  server.accept();
  server.addEventListener('message', () => server.send(seen));
  return new Response(null, { status: 101, webSocket: client });
};`

func checkPasswordRecipe(r *recipe) {
	r.save("app.js", protectedApp)
	r.saveManifest()
	for _, command := range r.commands {
		r.run("echo 'sésame: open' | " + command)
	}
	r.visit("shop-staging.localhost/fonts/a.woff2", "401 .*Www-Authenticate: Basic")
	r.expect("perigee invoke shop --env staging", "prints: index.html", r.env)

	r.t.Run("a browser logs in to the preview", func(t *testing.T) {
		browser.Need(t)
		name, _ := perigee.Environment{Of: "shop", Name: perigee.PreviewEnvironment, Branch: "new-cart"}.FunctionName()
		var gateways []string
		for _, m := range r.cluster.Members()[:2] {
			poll.NoError(t, time.Minute, "the gateway knows the preview", func() error {
				return expectResponse(t, m.Node().HTTPAddr(), name+".localhost/", "401 ")
			})
			_, port, _ := strings.Cut(m.Node().HTTPAddr(), ":")
			gateways = append(gateways, "http://"+name+".localhost:"+port)
		}
		browser.Run(t, "password.mjs", append(gateways, "sésame: open")...)
	})

	r.manifest = "[environments.staging]\npassword_secret = ''"
	r.saveManifest()
	r.expect("perigee deploy --env staging", "prints: removes password_secret", r.env)
	r.visit("shop-staging.localhost/fonts/a.woff2", "200 ")
	r.expect("perigee deploy --allow-access --preview old-branch", "prints: is protected", r.env)
}

// recipe is a project named shop, with the files of one recipe. Each other static file contains its own name.
type recipe struct {
	guideReader
	manifest string   // the recipe's part of perigee.toml
	commands []string // the lines of its shell block
}

var recipeFilePattern = regexp.MustCompile("`([\\w./]+)`:$")

func newRecipe(t *testing.T, reader guideReader, text string) *recipe {
	r := &recipe{guideReader: reader}
	r.t, r.dir = t, t.TempDir()
	r.run("mkdir -p public/admin public/fonts")
	for _, name := range []string{"index.html", "maintenance.html", "admin/index.html", "fonts/a.woff2"} {
		r.save("public/"+name, name)
	}

	for _, block := range guideBlockPattern.FindAllStringSubmatch(text, -1) {
		switch file, language, body := recipeFilePattern.FindStringSubmatch(block[1]), block[2], block[3]; {
		case language == "sh":
			r.commands = strings.Split(strings.TrimSpace(body), "\n")
		case file == nil:
			t.Fatalf("the paragraph before this block does not end with a file name:\n%s", body)
		case language == "toml":
			r.manifest = body
		default:
			r.save(file[1], body)
		}
	}
	r.saveManifest()
	return r
}

// saveManifest completes the recipe's keys to the manifest of a static site, or of its program if it has one.
func (r *recipe) saveManifest() {
	program := "files = 'public'\n"
	switch source, err := os.ReadFile(filepath.Join(r.dir, "app.js")); {
	case string(source) == protectedApp:
		program = "source = 'app.js'\nfiles = 'public'\n"
	case err == nil:
		program = "source = 'app.js'\n"
	}
	r.save("perigee.toml", "name = 'shop'\n"+program+r.manifest)
}

func (r *recipe) run(command string) { r.expect(command, "", r.env) }

// visit repeats a request until its response matches a pattern.
func (r *recipe) visit(url, pattern string, header ...string) {
	r.t.Helper()
	gateway := r.cluster.Members()[0].Node().HTTPAddr()
	poll.NoError(r.t, time.Minute, url, func() error { return expectResponse(r.t, gateway, url, pattern, header...) })
}

// expectResponse matches a pattern with the status, the sorted headers and the body of a response.
func expectResponse(t *testing.T, gateway, url, pattern string, header ...string) error {
	host, path, _ := strings.Cut(url, "/")
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+gateway+"/"+path, nil)
	if err != nil {
		return err
	}
	request.Host, request.Close = host, true
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}

	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	var got strings.Builder
	fmt.Fprintln(&got, response.Status)
	_ = response.Header.Write(&got) // a Builder never fails
	if _, err := io.Copy(&got, response.Body); err != nil {
		return err
	}
	if !regexp.MustCompile("(?s)^" + pattern).MatchString(got.String()) {
		return fmt.Errorf("want %q, got %s", pattern, &got)
	}
	return nil
}
