package pyproject

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	requirementsFile = "requirements.txt"
	pyprojectFile    = "pyproject.toml"
)

// requirements are the dependencies that a project declares.
type requirements struct {
	dir, file      string   // the file that declares the dependencies; file is "" if there are none
	specifiers     []string // requirement specifiers
	lockedVersions []string // name==version, from a lock file
	needsUV        bool     // the project names package sources that pip would ignore
	withheld       []string // the names of packages that were taken out, because others replace them
	cacheKeyInput  []byte   // the text of all files that were read, for the cache key

	included map[includedFile]bool // the requirements and constraints files that have been read
}

type includedFile struct {
	path     string
	required bool
}

var (
	nestedRequirementsPattern = regexp.MustCompile(`^(-r|--requirement|-c|--constraint)[\s=]*(\S+)`)

	// unconditionalRequirementPattern matches a requirement that has a name and no environment marker.
	unconditionalRequirementPattern = regexp.MustCompile(`^([A-Za-z0-9][\w.-]*)(?:$|[\s\[(<>=!~@][^;]*$)`)

	errUnsupportedDeclaration = errors.New(pyprojectFile + ": cannot install the dependencies from this file: install them into .venv, or export them to requirements.txt")
)

// readRequirements reads the declarations in a directory. After an error, the result holds those read so far.
func readRequirements(dir string) (r *requirements, err error) {
	r = &requirements{dir: dir, included: map[includedFile]bool{}}
	switch {
	case exists(dir, requirementsFile):
		r.file = requirementsFile
		if err = r.readRequirementsFile(filepath.Join(dir, r.file), true, nil); err != nil {
			err = fmt.Errorf("%s: %w", r.file, err)
		}
	case exists(dir, pyprojectFile):
		r.file = pyprojectFile
		err = r.readPyproject()
	}
	if err != nil {
		return r, err
	}
	if len(r.specifiers) == 0 && !r.needsUV {
		r.file = ""
	}
	return r, nil
}

func (r *requirements) read(file string) ([]byte, error) {
	text, err := strict.ReadThirdPartyConfig(file)
	r.cacheKeyInput = append(r.cacheKeyInput, text...)
	return text, err
}

// readRequirementsFile reads a requirements file, or a constraints file if required is false, and the files that it refers to.
func (r *requirements) readRequirementsFile(file string, required bool, parents []string) error {
	if slices.Contains(parents, file) {
		return fmt.Errorf("%s includes itself", file)
	}
	if r.included[includedFile{file, required}] { // files that each include the next one twice would take exponential time
		return nil
	}
	r.included[includedFile{file, required}] = true
	text, err := r.read(file)
	if err != nil {
		return err
	}
	for line := range strings.FieldsFuncSeq(string(text), isLineBreak) {
		line = strings.TrimSpace(line)
		if match := nestedRequirementsPattern.FindStringSubmatch(line); match != nil && !strings.Contains(line, "://") {
			nested := match[2]
			if !filepath.IsAbs(nested) {
				nested = filepath.Join(filepath.Dir(file), nested)
			}
			if err := r.readRequirementsFile(nested, strings.Contains(match[1], "-r"), append(parents, file)); err != nil {
				return err
			}
		} else if required && line != "" && line[0] != '#' {
			r.specifiers = append(r.specifiers, line)
		}
	}
	return nil
}

// isLineBreak matches the characters at which pip splits a requirements file, those of str.splitlines.
func isLineBreak(r rune) bool {
	return strings.ContainsRune("\n\r\v\f\x1c\x1d\x1e\u0085\u2028\u2029", r)
}

func (r *requirements) readTOML(name string, v any) error {
	text, err := r.read(filepath.Join(r.dir, name))
	if err != nil {
		return err
	}
	return strict.DecodeThirdPartyTOML(name, text, v)
}

func (r *requirements) readPyproject() error {
	var config struct {
		Project struct{ Dependencies, Dynamic []string }
		Tool    struct {
			UV     map[string]any
			Poetry struct {
				Dependencies map[string]any
				Source       []any
			}
			PDM struct{ Source []any }
		}
	}
	if err := r.readTOML(pyprojectFile, &config); err != nil {
		return err
	}
	r.specifiers = config.Project.Dependencies
	if err := r.readLockFile(); err != nil {
		return err
	}
	// Ignoring a private source would install a public package of the same name.
	tool := config.Tool
	if len(tool.Poetry.Source)+len(tool.PDM.Source) > 0 {
		return errUnsupportedDeclaration
	}
	delete(tool.Poetry.Dependencies, "python")
	if len(tool.Poetry.Dependencies) > 0 {
		return r.addPoetryDependencies(tool.Poetry.Dependencies)
	}
	r.needsUV = slices.Contains(config.Project.Dynamic, "dependencies") || exists(r.dir, "uv.toml") ||
		slices.ContainsFunc([]string{"sources", "index", "index-url", "extra-index-url", "find-links", "pip"}, func(key string) bool { return tool.UV[key] != nil })
	return nil
}

// addPoetryDependencies adds the dependencies from Poetry's own table. Their versions come from the lock file.
func (r *requirements) addPoetryDependencies(dependencies map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(dependencies)) {
		details, _ := dependencies[name].(map[string]any)
		if _, isList := dependencies[name].([]any); isList || len(r.lockedVersions) == 0 || (details != nil && details["version"] == nil) {
			return errUnsupportedDeclaration
		}
		if details["optional"] == true {
			continue
		}
		marker := ""
		if text, ok := details["markers"].(string); ok {
			marker = "; " + text
		}
		r.specifiers = append(r.specifiers, name+marker)
		extras, _ := details["extras"].([]any)
		for _, extra := range extras {
			r.specifiers = append(r.specifiers, fmt.Sprintf("%s[%v]%s", name, extra, marker))
		}
	}
	return nil
}

// readLockFile reads the versions in a lock file. If a package has several, the last one is for the newest Python.
func (r *requirements) readLockFile() error {
	for _, name := range []string{"uv.lock", "poetry.lock", "pdm.lock", r.workspaceLockFile()} {
		if name == "" || !exists(r.dir, name) {
			continue
		}
		var lock struct {
			Package []struct{ Name, Version string }
		}
		if err := r.readTOML(name, &lock); err != nil {
			return err
		}
		for i, p := range lock.Package {
			if isLast := i+1 == len(lock.Package) || lock.Package[i+1].Name != p.Name; isLast && p.Version != "" {
				r.lockedVersions = append(r.lockedVersions, p.Name+"=="+p.Version)
			}
		}
		break
	}
	return nil
}

// workspaceLockFile returns the lock file of the uv workspace that the project is a member of, relative to it, or "".
func (r *requirements) workspaceLockFile() string {
	for root, up := r.dir, ""; root != filepath.Dir(root); {
		root, up = filepath.Dir(root), up+"../"
		var config struct {
			Tool struct {
				UV struct {
					Workspace struct{ Members, Exclude []string }
				}
			}
		}
		if !exists(root, pyprojectFile) || (&requirements{dir: root}).readTOML(pyprojectFile, &config) != nil {
			continue
		}
		member, _ := filepath.Rel(root, r.dir) // cannot fail: root is an ancestor
		matches := func(pattern string) bool {
			prefix, _, recursive := strings.Cut(filepath.Clean(pattern), "**")
			ok, _ := filepath.Match(prefix, member) // uv rejects invalid patterns
			return ok || (recursive && strings.HasPrefix(member, prefix))
		}
		if workspace := config.Tool.UV.Workspace; slices.ContainsFunc(workspace.Members, matches) && !slices.ContainsFunc(workspace.Exclude, matches) {
			return up + "uv.lock"
		}
	}
	return ""
}

func (r *requirements) hasHashes() bool {
	return slices.ContainsFunc(r.specifiers, func(line string) bool { return strings.Contains(line, "--hash") })
}

// missingFrom lists the declared packages that are not installed, or returns "".
func (r *requirements) missingFrom(installed packageVersions) string {
	var missing []string
	for _, line := range r.specifiers {
		if match := unconditionalRequirementPattern.FindStringSubmatch(line); match != nil && installed[normalizePackageName(match[1])] == "" {
			missing = append(missing, match[1])
		}
	}
	return strings.Join(missing, ", ")
}
