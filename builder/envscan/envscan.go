// Package envscan finds the environment variables from which a project's code reads the URLs of databases. It recognizes
// them by their names, such as DATABASE_URL, and runs no code.
package envscan

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/dotenv"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	maxEntries   = 20_000   // ends the walk of a directory that is more than a project
	maxFileBytes = 16 << 20 // a framework's build may put the whole server into one file
	contextBytes = 200      // how much code on each side of a name decides how it is used
)

// Kind is a group of servers whose variables can stand in for each other, as in POSTGRES_URL || DATABASE_URL.
type Kind string

// SQL is also the kind of a name that only says "database".
const SQL Kind = "sql"

// kinds lists the words that make a name one for a database. The specific ones come first, for MONGO_DB_URL.
var kinds = []struct {
	kind  Kind
	words []string
}{
	{"redis", []string{"REDIS", "REDISCLOUD", "VALKEY"}},
	{"mongodb", []string{"MONGO", "MONGODB"}},
	{"amqp", []string{"AMQP", "CLOUDAMQP", "RABBITMQ"}},
	{SQL, []string{"DATABASE", "DB", "POSTGRES", "POSTGRESQL", "PG", "PGHOST", "MYSQL", "MARIADB", "JAWSDB"}},
}

var (
	urlSuffixes = []string{"_URL", "_URI", "_DSN", "_CONNECTION_STRING"}

	// otherUses are the words in the names that only tools read, and in those of web APIs.
	otherUses = strings.Fields("TEST TESTING DEV DEVELOPMENT LOCAL SHADOW DIRECT UNPOOLED POOLING REST API FIREBASE PUBLIC VITE")

	codeExtensions = strings.Fields(".js .mjs .cjs .jsx .ts .mts .cts .tsx .py .go .rs .rb .php .java .kt .scala .coffee .cs .ex .exs .prisma")
	otherDirs      = strings.Fields("node_modules site-packages vendor venv target dist build test tests __tests__ testdata spec e2e scripts docs examples")
	exampleFiles   = []string{".env.example", ".env.sample", ".env.template", ".dev.vars.example"}

	toolFilePattern = regexp.MustCompile(`^(test_|conftest\.)|[._](test|spec|config|d)\.\w+$`)
	commentPattern  = regexp.MustCompile(`^\s*(#|//|/?\*)`)

	// These match the code before a name, as in process.env.NAME, os.environ["NAME"] and env::var("NAME").
	propertyPattern = regexp.MustCompile(`\benv\??\.$`)
	lookupPattern   = regexp.MustCompile(`(?i)(env(iron(mentVariable)?)?!?[(\[]|env(iron)?(\.|::)(get|fetch|var|str|db|db_url)\(|[^.\w]config\()\s*["'\x60]$`)

	// These match the code after it.
	destructuringPattern = regexp.MustCompile(`^[^{}();]*\}\s*=\s*[\w.]*\benv\b`)
	assignmentPattern    = regexp.MustCompile(`^(["']\])?\s*(\?\?|\|\|)?=[^=]`)
)

// KindOf returns the kind of database that a variable such as REDIS_URL or DB_HOST is for, or "".
func KindOf(name string) Kind {
	words := strings.Split(name, "_")
	for _, k := range kinds {
		if containsAny(words, k.words) {
			return k.kind
		}
	}
	return ""
}

func containsAny(words, wanted []string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(wanted, word) })
}

// IsAddress reports whether a variable's name promises the URL or the host of a server.
func IsAddress(name string) bool { return hasURLSuffix(name) || strings.HasSuffix(name, "HOST") }

func hasURLSuffix(name string) bool {
	return slices.ContainsFunc(urlSuffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

func isDatabaseURL(name string) bool {
	return hasURLSuffix(name) && KindOf(name) != "" && !containsAny(strings.Split(name, "_"), otherUses)
}

// Files returns the source files below dir, without those of packages, tests, tools, builds and nested functions.
func Files(dir string) (files []string) {
	entries := 0
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		entries++
		file := filepath.Join(dir, filepath.FromSlash(name))
		switch {
		case entries > maxEntries:
			return fs.SkipAll
		case err != nil, name == ".": // the build reports an unreadable file if it needs it
		case entry.IsDir() && !holdsOwnCode(file):
			return fs.SkipDir
		case entry.Type().IsRegular() && !toolFilePattern.MatchString(entry.Name()):
			files = append(files, file)
		}
		return nil
	})
	return slices.DeleteFunc(files, func(file string) bool { return !isCode(file) })
}

func holdsOwnCode(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, bundle.ManifestName))
	name := strings.ToLower(filepath.Base(dir))
	return err != nil && !strings.HasPrefix(name, ".") && !slices.Contains(otherDirs, name)
}

func isCode(file string) bool {
	return slices.Contains(codeExtensions, strings.ToLower(filepath.Ext(file)))
}

// DatabaseURLs returns the sorted names of the database URLs that some files of the project in dir read.
//
// Libraries such as Zod and pydantic-settings read variables that the code only declares. So for a name in a file such as
// .env.example, any mention in the code is enough.
func DatabaseURLs(dir string, files []string) []string {
	examples := exampleNames(dir)
	read, assigned := map[string]bool{}, map[string]bool{}
	for _, file := range files {
		if info, err := os.Stat(file); err != nil || info.Size() > maxFileBytes || !isCode(file) {
			continue
		}
		code, _ := strict.ReadSource(file) // the build reports an unreadable file
		scan(code, examples, read, assigned)
	}

	maps.DeleteFunc(read, func(name string, _ bool) bool { return assigned[name] })
	return slices.Sorted(maps.Keys(read))
}

func exampleNames(dir string) (names []string) {
	for _, file := range exampleFiles {
		text, _ := strict.ReadThirdPartyConfig(filepath.Join(dir, file)) // most projects have none
		entries, _ := dotenv.Parse(file, text)
		for _, e := range entries {
			if isDatabaseURL(e.Name) {
				names = append(names, e.Name)
			}
		}
	}
	return names
}

// scan adds the names that code reads, and those that it sets itself. It searches for the suffixes first, because a regular
// expression would take seconds for a large build.
func scan(code []byte, examples []string, read, assigned map[string]bool) {
	for _, suffix := range urlSuffixes {
		for end := 0; ; {
			i := bytes.Index(code[end:], []byte(suffix))
			if i < 0 {
				break
			}
			var start int
			start, end = wordAround(code, end+i)
			name := string(code[start:end])
			before, after := code[max(0, start-contextBytes):start], code[end:min(len(code), end+contextBytes)]
			line := before[bytes.LastIndexByte(before, '\n')+1:]
			if !isDatabaseURL(name) || commentPattern.Match(line) {
				continue
			}

			isAccess := propertyPattern.Match(before) || lookupPattern.Match(before)
			if isAccess && assignmentPattern.Match(after) {
				assigned[name] = true
			} else if isAccess || destructuringPattern.Match(after) || slices.Contains(examples, name) {
				read[name] = true
			}
		}
	}

	for _, name := range examples {
		if bytes.Contains(code, []byte(" "+strings.ToLower(name)+":")) { // a field of pydantic's settings
			read[name] = true
		}
	}
	if bytes.Contains(code, []byte("dj_database_url.config(")) || bytes.Contains(code, []byte("env.db()")) {
		read["DATABASE_URL"] = true
	}
}

func wordAround(code []byte, at int) (start, end int) {
	isWord := func(b byte) bool {
		return b == '_' || ('0' <= b && b <= '9') || ('A' <= b && b <= 'Z') || ('a' <= b && b <= 'z')
	}
	start, end = at, at
	for start > 0 && isWord(code[start-1]) {
		start--
	}
	for end < len(code) && isWord(code[end]) {
		end++
	}
	return start, end
}
