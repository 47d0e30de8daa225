package project

import (
	"bytes"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// This file refuses an app whose SQLite file would not last, and says how to keep it. It reads only literals. For a computed path, the
// drivers of Python and Go give the same advice when they fail.

var (
	// sqliteLiteralPattern captures the scheme and the path of a string such as "app.db" or "sqlite:///app.db?timeout=5".
	sqliteLiteralPattern = regexp.MustCompile(`(?i)["'\x60](sqlite(?:\+\w+)?:///|file:)?([\pL\w./-]*[\pL\w]\.(?:db3?|sqlite3?))["'\x60?]`)
	commentLinePattern   = regexp.MustCompile(`(?m)^[ \t]*(#|//).*`)

	// pythonModulePattern matches dotted names that look like files, such as django.db.backends.sqlite3.
	pythonModulePattern = regexp.MustCompile(`^(django|\w+\.\w+\.\w+|sqlalchemy)\.`)
	pythonSQLitePattern = regexp.MustCompile(`sqlite3?\.connect\(|from (aio)?sqlite3? import|sqlite(\+\w+)?:///|Sqlite\w*Database\(|backends\.sqlite3`)

	nativeSQLitePackagePattern = regexp.MustCompile(`node_modules/(better-sqlite3|sqlite3|libsql)/`)
)

// sqliteFilesIn returns the databases that source code names. Relative URLs of SQLAlchemy start in urlDir.
func sqliteFilesIn(code []byte, urlDir string) (files []string) {
	for _, match := range sqliteLiteralPattern.FindAllSubmatch(commentLinePattern.ReplaceAll(code, nil), -1) {
		file := path.Clean(string(match[2]))
		if bytes.HasPrefix(match[1], []byte("sqlite")) && !path.IsAbs(file) {
			file = path.Join(urlDir, file)
		}
		if !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files
}

// undeclaredPythonDatabases returns the SQLite files that a Python app seems to write. code is the text of its own modules,
// and bundled lists the databases among its files.
func (p *Project) undeclaredPythonDatabases(code []byte, bundled []string) []string {
	if len(p.databaseFiles()) > 0 || p.Manifest.Declines(perigee.AdoptDisk) {
		return nil
	}

	var named []string
	if pythonSQLitePattern.Match(code) && !p.mayUseDatabaseServer(code) {
		urlDir := "."
		if bytes.Contains(code, []byte("flask_sqlalchemy")) {
			urlDir = "instance"
		}
		named = slices.DeleteFunc(sqliteFilesIn(code, urlDir), pythonModulePattern.MatchString)
	}

	// The code may join a name to a directory, so an existing file has the better path.
	named = slices.DeleteFunc(named, func(file string) bool {
		return slices.ContainsFunc(bundled, func(found string) bool { return path.Base(found) == path.Base(file) })
	})
	return slices.DeleteFunc(slices.Concat(bundled, named), func(file string) bool {
		return slices.ContainsFunc(p.Manifest.Include, func(included string) bool { return path.Clean(included) == file })
	})
}

// databaseFiles returns the paths at which the program opens its replicated databases.
func (p *Project) databaseFiles() (files []string) {
	for _, d := range p.Manifest.SQL {
		if d.File != "" {
			files = append(files, d.File)
		}
	}
	return files
}

// mayUseDatabaseServer reports whether a file in the code is probably only the default for development.
func (p *Project) mayUseDatabaseServer(code []byte) bool {
	opensSockets := slices.ContainsFunc(p.Manifest.Outbound, func(rule string) bool { return strings.HasPrefix(rule, "tcp://") })
	return opensSockets || bytes.Contains(code, []byte("dj_database_url"))
}

// databaseLines declares files as replicated databases. Dotted keys can precede the other keys of a manifest.
func (p *Project) databaseLines(files []string) (lines []string) {
	for n := 1; len(lines) < len(files); n++ {
		name := "main"
		if n > 1 {
			name = fmt.Sprint("db", n)
		}
		if _, isTaken := p.Manifest.SQL[name]; !isTaken {
			lines = append(lines, fmt.Sprintf("sql.%s.file = %q", name, files[len(lines)]))
		}
	}
	return lines
}

func (p *Project) refuseDatabaseFiles(files []string) {
	if len(files) > 0 {
		p.refuseDeploy("%s (see docs/data/sql.md)%s\nIf the app only reads a file, list it under include instead; %s.",
			databaseLoss(files), additionToManifest(p.databaseLines(files)), noDiskAdvice)
	}
}

// checkGoDatabases inspects a program that imports a SQLite driver.
func (p *Project) checkGoDatabases(code []byte) {
	if len(p.Manifest.SQL) > 0 || p.Manifest.Declines(perigee.AdoptDisk) {
		return
	}

	files := sqliteFilesIn(code, ".")
	if len(files) == 0 || p.mayUseDatabaseServer(code) {
		p.warn("the program imports a SQLite driver, but the function has no database: add [sql.main] to %s, with file set to the path that the program opens", bundle.ManifestName)
		return
	}
	p.refuseDeploy("%s (see docs/data/sql.md)%s\nOr, %s.", databaseLoss(files), additionToManifest(p.databaseLines(files)), noDiskAdvice)
}

// databaseServerPackages are the drivers beside which SQLite is probably only for development.
var databaseServerPackages = strings.Fields("pg postgres mysql mysql2 mariadb @neondatabase/serverless @libsql/client")

// checkJavaScriptDatabases refuses a native driver that is the app's only database. It only warns of one that a library may
// never load. The bundler itself reports node:sqlite and bun:sqlite.
func (p *Project) checkJavaScriptDatabases(program *source.Program) {
	pkg, _ := p.readPackage() // detection has reported the error
	hasOtherDatabase := len(p.Manifest.SQL) > 0 || p.mayUseDatabaseServer(nil) || slices.ContainsFunc(databaseServerPackages, pkg.dependsOn)
	for _, file := range program.Inputs {
		match := nativeSQLitePackagePattern.FindStringSubmatch(filepath.ToSlash(file))
		if match == nil {
			continue
		}

		problem := fmt.Sprintf("the package %s fails when it is used, because it needs native code and a disk: %s", match[1], advice.JavaScriptSQLite)
		if pkg.Dependencies[match[1]] == nil || hasOtherDatabase || p.Manifest.Declines(perigee.AdoptDisk) {
			p.warn("%s", problem)
		} else {
			p.refuseDeploy("%s; if the function never uses it, set adopt.disk = false", problem)
		}
		return
	}
}

func databaseLoss(files []string) string {
	return fmt.Sprintf("the app cannot keep data in the SQLite file %s, because a function has no disk", strings.Join(files, " or "))
}

func additionToManifest(lines []string) string {
	return additionTo("the top of "+bundle.ManifestName, lines)
}

// additionTo formats lines that the reader can copy to a place, or returns "" for none.
func additionTo(place string, lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	return "\nAdd to " + place + ":\n    " + strings.Join(lines, "\n    ")
}
