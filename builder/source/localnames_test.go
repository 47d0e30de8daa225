package source

import (
	"regexp"
	"testing"
)

func TestEachKindOfLocalDeclarationGetsItsNameBack(t *testing.T) {
	t.Run("with await", func(t *testing.T) { testLocalNames(t, "") })
	t.Run("with lowered await", func(t *testing.T) {
		testLocalNames(t, "import { AsyncLocalStorage } from 'node:async_hooks'; globalThis.session = new AsyncLocalStorage();")
	})
}

func testLocalNames(t *testing.T, prelude string) {
	dir := write(t, map[string]string{
		"taken.js": "export const plain = [], arrow = [], later = [], Shape = [], expression = [];",
		"locals.js": `export function locals() {
			function plain() {}
			const arrow = (a, b) => a + b;
			const later = async (a) => a;
			class Shape {}
			const expression = function () {};
			return [plain, arrow, later, Shape, expression];
		}`,
		"app.js": prelude + "import * as taken from './taken.js'; import { locals } from './locals.js'; export default () => [taken, locals()];",
	})
	p, err := Bundle(dir, "app.js", Options{})
	if err != nil {
		t.Fatal(err)
	}

	if renamed := `return \[plain\d+, arrow\d+, later\d+, Shape\d+, expression\d+\]`; !regexp.MustCompile(renamed).Match(p.unadaptedScript) {
		t.Fatal("esbuild no longer renames these declarations")
	}
	if restored := `return \[plain +, arrow +, later +, Shape +, expression +\]`; !regexp.MustCompile(restored).Match(p.Files[scriptName]) {
		t.Error("the names are not restored")
	}
}
