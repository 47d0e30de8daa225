package source

import (
	"strings"
	"testing"
)

func TestMentionedDependencyIsBundledOnlyIfAComputedRequireMayLoadIt(t *testing.T) {
	for app, want := range map[string]bool{
		"":                                   false,
		"app.set('view engine', 'ejs')":      false,
		"app.set('view engine', 'ai')":       true,
		"app.set('view engine', app.engine)": true,
		"require('orm').open(app.driver)":    true,

		"require('module').createRequire(__filename)('ai')": true,
	} {
		p := bundleServer(t, map[string]string{
			"app.js":                           "const app = require('express'); app.topic = 'ai';\n" + app,
			"package.json":                     `{"dependencies": {"ai": "1", "express": "1", "orm": "1"}}`,
			"node_modules/ai/index.js":         "exports.text = 'code of the dependency'",
			"node_modules/express/index.js":    "exports.View = require('./lib/view')",
			"node_modules/express/lib/view.js": "module.exports = (name) => require(name).__express",
			"node_modules/orm/index.js":        "exports.open = (name) => require(name)",
		}, Options{})
		if got := strings.Contains(string(p.Files[scriptName]), "code of the dependency"); got != want {
			t.Errorf("%q: the dependency is bundled: %v, want %v", app, got, want)
		}
	}
}
