package apps

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var codeSpan = regexp.MustCompile("`([^`]+)`")

// TestEveryAPIInJavaScriptCompatibilityDocIsUsedByTestApp ties the tables in docs/reference/javascript-compat.md to the suite. Each row names the apps that
// test it, and those apps use every API in the row's first column. Each JavaScript app and each Node.js module has a
// row.
func TestEveryAPIInJavaScriptCompatibilityDocIsUsedByTestApp(t *testing.T) {
	sources := map[string]string{}
	for _, a := range loadApps(t) {
		if a.isJavaScript() {
			sources[a.name] = sourceText(t, filepath.Join("testdata", a.name))
		}
	}
	listed := map[string]bool{}
	for _, row := range compatibilityRows(readFile(t, "../../../docs/reference/javascript-compat.md")) {
		text := ""
		for name := range strings.SplitSeq(row[len(row)-1], ", ") {
			if sources[name] == "" {
				t.Errorf("%s: there is no app %q", row[0], name)
			}
			listed[name] = true
			text += sources[name]
		}
		for _, span := range codeSpan.FindAllStringSubmatch(row[0], -1) {
			if listed[span[1]] = true; !strings.Contains(text, span[1]) {
				t.Errorf("%s is not used by %s", span[1], row[len(row)-1])
			}
		}
	}
	for name := range sources {
		if !listed[name] {
			t.Errorf("no row of docs/reference/javascript-compat.md names the app %s", name)
		}
	}
	modules, err := filepath.Glob("../../../runtime/lang/js/node/*.ts")
	check(t, err)
	for _, file := range modules {
		if name := "node:" + strings.TrimSuffix(filepath.Base(file), ".ts"); !listed[name] {
			t.Errorf("docs/reference/javascript-compat.md has no row for %s", name)
		}
	}
}

// compatibilityRows returns the cells of the tables whose last column is "Test app".
func compatibilityRows(page string) (rows [][]string) {
	for block := range strings.SplitSeq(page, "\n\n") {
		if lines := strings.Split(strings.TrimSpace(block), "\n"); strings.HasSuffix(lines[0], "| Test app |") {
			for _, line := range lines[2:] {
				rows = append(rows, strings.Split(strings.Trim(line, "| "), " | "))
			}
		}
	}
	return rows
}

// sourceText returns the names and contents of an app's files.
func sourceText(t *testing.T, dir string) (text string) {
	check(t, filepath.WalkDir(dir, func(file string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && e.Name() != "package-lock.json" {
			text += file + "\n" + readFile(t, file)
		}
		return err
	}))
	return text
}
