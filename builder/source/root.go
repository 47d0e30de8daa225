package source

import (
	"encoding/json"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
	"go.yaml.in/yaml/v3"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// packageRootFiles are the files that mark the top directory of a package.
var packageRootFiles = []string{"package.json", "deno.json", "deno.jsonc", "wrangler.json", "wrangler.jsonc", "wrangler.toml", "vercel.json"}

// Root returns the directory that a JavaScript program in dir may take files from: the nearest package at or above
// dir, or the workspace that lists that package as a member. Without a package it is dir, which must be absolute.
func Root(dir string) string {
	root, found := dir, false
	for at := range Ancestors(dir) {
		isPackage := slices.ContainsFunc(packageRootFiles, func(name string) bool { return isFile(filepath.Join(at, name)) })
		if (isPackage && !found) || (found && isWorkspaceMember(at, root)) || IsSupabaseFunctions(at) {
			root, found = at, found || isPackage
		}
	}
	return root
}

// IsSupabaseFunctions reports whether dir is supabase/functions, whose subdirectories share code.
func IsSupabaseFunctions(dir string) bool {
	return strings.HasSuffix(filepath.ToSlash(dir), "/supabase/functions")
}

// Ancestors yields an absolute directory and its parents, up to the top of its repository. It stops before the home,
// temporary and root directories: a stray package.json there must not make all of their files part of a project.
func Ancestors(dir string) iter.Seq[string] {
	home, _ := os.UserHomeDir() // if there is no home directory, only the other limits apply
	limits := []string{home, os.TempDir()}
	for _, limit := range limits {
		if real, err := filepath.EvalSymlinks(limit); err == nil {
			limits = append(limits, real)
		}
	}
	isLimit := func(dir string) bool { return dir == filepath.Dir(dir) || slices.Contains(limits, dir) }

	return func(yield func(string) bool) {
		for at := dir; yield(at); at = filepath.Dir(at) {
			if _, err := os.Stat(filepath.Join(at, ".git")); err == nil || isLimit(filepath.Dir(at)) {
				return
			}
		}
	}
}

// ProjectDirs yields an absolute directory and its parents, up to and including its Root.
func ProjectDirs(dir string) iter.Seq[string] {
	root := Root(dir)
	return func(yield func(string) bool) {
		for at := range Ancestors(dir) {
			if !yield(at) || at == root {
				return
			}
		}
	}
}

// RealPath returns the absolute form of a path, with symbolic links resolved.
func RealPath(path string) (string, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(abs)
}

// Contains reports whether a path is dir or lies below it. Both must be absolute and free of symbolic links.
func Contains(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// isWorkspaceMember reports whether workspace is an npm, Yarn, Bun, pnpm or Deno workspace that includes a package.
func isWorkspaceMember(workspace, pkg string) (member bool) {
	rel, err := filepath.Rel(workspace, pkg)
	if err != nil {
		return false
	}
	for _, pattern := range workspaceMemberPatterns(workspace) {
		pattern, negated := strings.CutPrefix(pattern, "!")
		if ok, _ := doublestar.Match(path.Clean(pattern), filepath.ToSlash(rel)); ok { // an invalid pattern matches nothing
			member = !negated
		}
	}
	return member
}

// workspaceMemberPatterns returns the patterns of a workspace's members. Missing and invalid files list none.
func workspaceMemberPatterns(dir string) (patterns []string) {
	for _, name := range []string{"package.json", "deno.json", "deno.jsonc"} {
		var config struct{ Workspaces, Workspace json.RawMessage }
		if strict.ReadJSONC(filepath.Join(dir, name), &config) != nil {
			continue
		}
		for _, value := range []json.RawMessage{config.Workspaces, config.Workspace} {
			var lists struct{ Packages, Members []string }
			if json.Unmarshal(value, &lists.Packages) == nil || json.Unmarshal(value, &lists) == nil {
				patterns = slices.Concat(patterns, lists.Packages, lists.Members)
			}
		}
	}
	var pnpm struct{ Packages []string }
	if text, err := strict.ReadThirdPartyConfig(filepath.Join(dir, "pnpm-workspace.yaml")); err == nil && yaml.Unmarshal(text, &pnpm) == nil {
		patterns = append(patterns, pnpm.Packages...)
	}
	return patterns
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
