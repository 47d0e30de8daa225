package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// browser has the headers of a navigation. Costs such as compression do not show without them.
var browser = []string{
	"User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/150.0.0.0 Safari/537.36",
	"Accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
	"Accept-Encoding: gzip, deflate, br, zstd", "Accept-Language: en-GB,en;q=0.9,de;q=0.8", "Priority: u=0, i",
	`Sec-Ch-Ua: "Chromium";v="150", "Not_A Brand";v="24"`, "Sec-Ch-Ua-Mobile: ?0", `Sec-Ch-Ua-Platform: "Linux"`,
	"Sec-Fetch-Dest: document", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Site: same-origin", "Sec-Fetch-User: ?1",
	"Upgrade-Insecure-Requests: 1", "Referer: https://shop.example/items?page=2",
}

var signedIn = append(slices.Clip(browser), "Cookie: theme=dark; session="+strings.Repeat("c0ffee42", 12))

// ordinaryRequests have targets relative to an earlier release (bench/http/README.md).
var ordinaryRequests = []program{
	ordinary("file_300k", "/app.js", browser, function{withScript("hello.js", "public/app.js", 300_000), "source = 'hello.js'\nfiles = 'public/'"}),
	ordinary("hit_60k", "/", browser, function{withScript("cached.js", "page.txt", 60_000), "source = 'cached.js'\n[cache]\nenabled = true"}),
	ordinary("js_api", "/?page=2", signedIn, oneFile("api.js", ""), onWorkerd("api.js")),
	ordinary("d1", "/", nil, function{copyTestdata("d1"), "source = 'index.js'\n[sql.main]\nbinding = 'DB'\nmigrations = 'migrations'"}),
	ordinary("hono_middleware", "/users/7", signedIn, oneFile("middleware.js", ""), onWorkerd("middleware.js")),
	ordinary("go_json", "/items?kind=lamp", signedIn, function{copyTestdata("json"), "source = 'main.go'\n" + perRequest}),
	ordinary("js_shared", "/", nil, oneFile("hello.js", "isolation = 'shared'")),
}

func ordinary(name, target string, headers []string, f function, peers ...server) program {
	return program{
		name:    name,
		request: request{target, headers},
		servers: append([]server{onPerigee("default", f)}, peers...),
	}
}

func oneFile(file, settings string) function {
	return function{func(_ context.Context, dir string) error { return copySource(dir, file) }, fmt.Sprintf("source = %q\n%s", file, settings)}
}

// withScript writes a source file, and a generated script of the given size.
func withScript(source, script string, size int) func(context.Context, string) error {
	return func(_ context.Context, dir string) error {
		file := filepath.Join(dir, script)
		return errors.Join(copySource(dir, source), os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, generateScript(size), 0o600))
	}
}

// generateScript returns text that compresses about as well as minified JavaScript.
func generateScript(size int) (text []byte) {
	const letters = "etaoinsrdlcup"
	random, names := rand.New(rand.NewPCG(1, 1)), make([][]byte, 2000)
	for i := range names {
		for range 1 + random.IntN(11) {
			names[i] = append(names[i], letters[random.IntN(len(letters))])
		}
	}
	name := func() []byte { return names[int(math.Pow(float64(len(names)), random.Float64()))-1] } // a few names are frequent
	forms := []string{"function %s(e,t){return e.%s(t)}", "if(null!==%s)this.%s=void 0;", "const %s=n.%s||[];", `throw new Error("%s %s");`}
	for len(text) < size {
		text = fmt.Appendf(text, forms[random.IntN(len(forms))], name(), name())
	}
	return text[:size]
}
