package apps

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const docsDir = "../../../docs/"

// example is a [[manual]] of an app.toml. It makes a JavaScript block of the manual a module of the app, whose entry point
// chooses a module by the header X-Example.
type example struct {
	Page     string            `toml:"page"`
	Has      string            `toml:"has"`      // selects the page's first block with this text
	Omitted  string            `toml:"omitted"`  // the reason why the block does not run
	Handler  string            `toml:"handler"`  // for a fragment: the body of a handler, in which $CODE stands for the block
	Module   string            `toml:"module"`   // the same for a whole module
	Replace  map[string]string `toml:"replace"`  // local servers in place of example.com
	Requests []request         `toml:"requests"` // default: GET /
}

var (
	scriptBlock = regexp.MustCompile("(?ms)^ *```(?:js|ts|jsx|tsx|javascript|typescript)\n(.*?)^ *```")
	importLine  = regexp.MustCompile(`(?m)^import .*\n`)
)

const exampleRouter = `
export default {
  queue: (...args) => Promise.all(Object.values(examples).map((example) => example.queue?.(...args))),
  email: (...args) => Promise.all(Object.values(examples).map((example) => example.email?.(...args))),
  fetch(request, ...rest) {
    const example = examples[request.headers.get('x-example')];
    return example ? (example.fetch ?? example)(request, ...rest) : new Response('ok');
  },
};
`

func loadManualApps(t *testing.T) []*app { return loadAppsIn(t, "testdata/manual") }

func scriptBlocks(t *testing.T, file string) (blocks []string) {
	for _, m := range scriptBlock.FindAllStringSubmatch(readFile(t, file), -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

func (e example) block(t *testing.T) string {
	blocks := scriptBlocks(t, docsDir+e.Page)
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, e.Has) })
	if i < 0 {
		t.Fatalf("docs/%s has no JavaScript example with %q: update testdata/manual", e.Page, e.Has)
	}
	return blocks[i]
}

func (e example) module(t *testing.T) string {
	block := e.block(t)
	for old, replacement := range e.Replace {
		block = strings.ReplaceAll(block, old, replacement)
	}

	template := cmp.Or(e.Module, "$CODE")
	if e.Handler != "" {
		template = "export default async (request, env, ctx) => {\n" + e.Handler + "\n};"
	}
	return strings.Join(importLine.FindAllString(block, -1), "") + strings.Replace(template, "$CODE", "\n"+importLine.ReplaceAllString(block, ""), 1)
}

// writeExamples writes the app's program, and lists its requests.
func (a *app) writeExamples(t *testing.T, expand func(string) string) {
	entry := "const examples = {};\n"
	for i, e := range a.Manual {
		if e.Omitted != "" {
			continue
		}
		name := fmt.Sprint("example", i)
		writeFile(t, filepath.Join(a.dir, name+".ts"), expand(e.module(t)))
		entry += fmt.Sprintf("import %s from './%[1]s.ts';\nexport * from './%[1]s.ts';\nexamples.%[1]s = %[1]s;\n", name)

		if len(e.Requests) == 0 {
			e.Requests = []request{{}}
		}
		for _, r := range e.Requests {
			headers := map[string]string{"X-Example": name}
			maps.Copy(headers, r.Headers)
			r.Path, r.Headers, r.name = cmp.Or(r.Path, "/"), headers, e.Page+": "+e.Has
			a.Requests = append(a.Requests, r)
		}
	}
	writeFile(t, filepath.Join(a.dir, a.Entry), entry+exampleRouter)
}

func TestEveryJavaScriptExampleOfTheManualIsInAnApp(t *testing.T) {
	listed := map[string]bool{}
	for _, a := range loadManualApps(t) {
		for _, e := range a.Manual {
			listed[e.block(t)] = true
		}
	}

	pages, err := filepath.Glob(docsDir + "*/*.md")
	check(t, err)
	for _, page := range pages {
		for _, block := range scriptBlocks(t, page) {
			if !listed[block] {
				t.Errorf("add this example of %s to an app.toml in testdata/manual:\n%s", page, block)
			}
		}
	}
}
