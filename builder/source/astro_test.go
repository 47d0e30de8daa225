package source

import (
	"strings"
	"testing"
)

func TestAstroServerNeedsSharpOnlyIfItRendersImages(t *testing.T) {
	for _, c := range []struct{ name, page, err string }{
		{name: "no image", page: "/**\n * Call getImage() on the server.\n */"},
		{name: "image", page: "const image = await getImage$1({})", err: astroNeedsSharp},
		{name: "the app's own import", page: "await import('sharp')", err: "Could not resolve"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := write(t, map[string]string{
				"dist/server/entry.mjs":        "import './chunks/page.mjs'; export * from './chunks/sharp.mjs'",
				"dist/server/chunks/page.mjs":  c.page,
				"dist/server/chunks/sharp.mjs": "export const load = () => import('sharp').catch(() => 'MissingSharp')",
				"node_modules/sharp/index.js":  "require(`./build/sharp-${process.arch}.node`)",
			})
			_, err := Bundle(dir, "dist/server/entry.mjs", Options{Platform: Platform{Node: true}})
			if (err != nil) != (c.err != "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
				t.Fatalf("got error %v, want %q", err, c.err)
			}
		})
	}
}
