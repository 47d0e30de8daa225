package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestScriptsRunEveryRecoveryCommand requires that an end-to-end script runs each command of the recovery page with success,
// and with all of its flags.
func TestScriptsRunEveryRecoveryCommand(t *testing.T) {
	drills, _ := filepath.Glob("testdata/*.txt")
	stories, _ := filepath.Glob("testdata/story/*.txt")
	tested := commandShapes(t, `(?m)^(?:exec|until) (.*)`, append(drills, stories...)...)
	documented := commandShapes(t, "(?m)(?:^|`)(perigee [^`\n]+)", "../../docs/data/recovery.md")
	if len(documented) == 0 {
		t.Fatal("the page has no commands")
	}
	for _, want := range documented {
		if !slices.ContainsFunc(tested, func(shape []string) bool {
			return !slices.ContainsFunc(want, func(part string) bool { return !slices.Contains(shape, part) })
		}) {
			t.Errorf("no script runs `%s`", strings.Join(want, " "))
		}
	}
}

// commandShapes returns the name and the flags of each command that a pattern's group finds in the files.
func commandShapes(t *testing.T, pattern string, files ...string) (shapes [][]string) {
	root := visibleCommands()[0]
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			for _, args := range exampleArguments(match[1]) {
				command, rest, _ := root.Find(args)
				if command == nil || command == root {
					shapes = append(shapes, args)
					continue
				}
				flags := slices.DeleteFunc(rest, func(arg string) bool { return !strings.HasPrefix(arg, "--") })
				shapes = append(shapes, append([]string{command.CommandPath()}, flags...))
			}
		}
	}
	return shapes
}
