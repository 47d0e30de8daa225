package source

import (
	"regexp"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// The package bson makes MongoDB's and Mongoose's ObjectIds from a random value and a counter that it keeps for the life
// of the process. Requests that start from one snapshot would share both. The bundler rewrites the statement that seeds
// the counter, so that each instance draws new values (js/runtime/seeds.ts). Other versions and other packages are left
// alone.

var bsonFilePattern = regexp.MustCompile(`[\\/]node_modules[\\/]bson[\\/](lib|dist)[\\/].*\.[cm]?js$`)

// bsonSeedRewrites has one entry for each way in which bson has seeded itself. The replacements contain no line breaks,
// so stack traces stay correct.
var bsonSeedRewrites = []struct {
	statement   *regexp.Regexp
	replacement string
}{
	{ // version 1
		regexp.MustCompile(`ObjectID\.index = ~~\(Math\.random\(\) \* 0xffffff\);`),
		`$0 perigeeRenewSeeds(function () { $0 MACHINE_ID = Math.floor(Math.random() * 0xffffff); });`,
	},
	{ // versions 4 to 6
		regexp.MustCompile(`ObjectId\.index = Math\.floor\(Math\.random\(\) \* 0xffffff\);`),
		`ObjectId.index = 0; perigeeRenewSeeds(function () { $0 PROCESS_UNIQUE = null; });`,
	},
	{ // version 7
		regexp.MustCompile(`static (index = Math\.floor\(Math\.random\(\) \* 0xffffff\);)`),
		`static index = 0; static { perigeeRenewSeeds(() => { this.$1 PROCESS_UNIQUE = null; }); }`,
	},
	{ // later versions
		regexp.MustCompile(`(static \{\s*)this\.resetState\(\);`),
		`${1}perigeeRenewSeeds(this.resetState);`,
	},
}

// bsonCopyEdit is the last of those rewrites for a copy in a build. The others need the name of a variable.
var bsonCopyEdit = replace(`(this\.PROCESS_UNIQUE\s*=\s*null\b[^{]{0,60}static\s*\{\s*)this\.resetState\(\)`, `${1}perigeeRenewSeeds(this.resetState)`)

// renewSeeds returns the text of a module with bsonSeedRewrites applied.
func renewSeeds(file, text string, loader esbuild.Loader) string {
	if !bsonFilePattern.MatchString(file) {
		text, _ = bsonCopyEdit.apply(text, loader)
		return text
	}
	for _, rewrite := range bsonSeedRewrites {
		if rewrite.statement.MatchString(text) {
			return rewrite.statement.ReplaceAllString(text, rewrite.replacement)
		}
	}
	return text
}
