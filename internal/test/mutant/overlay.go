package mutant

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

var (
	testName        = regexp.MustCompile(`\b(Test|Benchmark|Fuzz)[A-Z]\w*`)
	testDeclaration = regexp.MustCompile(`(?m)^func (Test|Benchmark|Fuzz)[A-Z]\w*`)
)

// readTestFiles returns the text of each test file in the working directory, by its name.
func readTestFiles(t *testing.T) map[string]string {
	names, err := filepath.Glob("*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(text)
	}
	return files
}

// withoutOtherTests renames the tests other than keep to _, for which the compiler generates no code. This saves about a
// quarter of the time in a large package. A test that the files mention again stays, because keep may call it or run it in a
// child process.
func withoutOtherTests(files map[string]string, keep string) map[string]string {
	mentions := map[string]int{}
	for _, text := range files {
		for _, name := range testName.FindAllString(text, -1) {
			mentions[name]++
		}
	}
	reduced := map[string]string{}
	for file, text := range files {
		reduced[file] = testDeclaration.ReplaceAllStringFunc(text, func(declaration string) string {
			if name := testName.FindString(declaration); name == keep || name == "TestMain" || mentions[name] > 1 {
				return declaration
			}
			return "func _"
		})
	}
	return reduced
}

// writeOverlay returns the file for the go command's -overlay flag that replaces each named file with its text.
func writeOverlay(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := map[string]string{}
	for file, text := range files {
		path, err := filepath.Abs(file)
		if err != nil {
			t.Fatal(err)
		}
		replace[path] = write(strconv.Itoa(len(replace))+".go", []byte(text))
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	return write("overlay.json", overlay)
}
