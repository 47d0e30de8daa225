package pyproject

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/advice"
)

// This file replaces packages whose native code the engine lacks with ones that it supports.

// psycopgRequirement is installed in place of psycopg2.
const psycopgRequirement = "psycopg>=3.2,<3.4"

var (
	// requirementPattern matches the name, the extras and the pinned version of a requirement.
	requirementPattern = regexp.MustCompile(`^([A-Za-z0-9][\w.-]*)\s*(\[[^]]*\])?(?:\s*\(?\s*===?\s*([\w.]+))?`)

	psycopg2ImportPattern = regexp.MustCompile(`(?m)^([ \t]*)(?:import|from)\s+psycopg2\b`)
	psycopg3ImportPattern = regexp.MustCompile(`(?m)^[ \t]*(?:import|from)\s+psycopg\b|\bis_psycopg3\b`)
	testFilePattern       = regexp.MustCompile(`(^|/)(tests?|testing)/|(^|/)(conftest|tests|test_\w*)\.py$`)
)

// withholdReplacedPackages keeps the installer from building native code that would not be deployed.
func (c *collector) withholdReplacedPackages(r *requirements) {
	hasHashes := r.hasHashes()
	filter := func(lines []string, isDeclaration bool) (kept []string) {
		for i := 0; i < len(lines); i++ {
			line := lines[i]
			for ; strings.HasSuffix(line, `\`) && i+1 < len(lines); i++ {
				line = strings.TrimSuffix(line, `\`) + lines[i+1]
			}
			match := requirementPattern.FindStringSubmatch(line)
			if match == nil {
				kept = append(kept, line)
				continue
			}
			name := normalizePackageName(match[1])
			isPydantic := c.EnginePydantic && ((name == "pydantic" && !strings.HasPrefix(match[3], "1.")) || name == "pydantic-core")
			if !isPydantic && name != "psycopg2" && name != "psycopg2-binary" {
				kept = append(kept, line)
				continue
			}
			r.withheld = append(r.withheld, name)
			if isDeclaration {
				c.declared[name] = true
				if name == "pydantic" && !hasHashes { // its extras are still needed
					kept = append(kept, name+match[2])
				}
			}
		}
		return kept
	}
	r.specifiers, r.lockedVersions = filter(r.specifiers, true), filter(r.lockedVersions, false)
	if r.needsUV { // uv leaves out withheld packages altogether, but pydantic's extras are needed
		r.withheld = slices.DeleteFunc(r.withheld, func(name string) bool { return strings.HasPrefix(name, "pydantic") })
	} else if len(r.specifiers) == 0 {
		r.file = ""
	}
}

func (e Engine) pydanticAdvice() string {
	return fmt.Sprintf("add the line engine_pydantic = true at the top of perigee.toml to deploy with pydantic %s, or use pydantic==%[1]s and update the lock file or the installed packages; to keep your version, %s", e.Pydantic, advice.Container)
}

// explainPinnedPydantic adds advice to a failed installation, because an old pydantic-core has no wheels for a new Python.
func (c *collector) explainPinnedPydantic(r *requirements) error {
	supported, _ := splitPatchVersion(c.Engine.Pydantic)
	for _, line := range slices.Concat(r.specifiers, r.lockedVersions) {
		match := requirementPattern.FindStringSubmatch(line)
		if match != nil && supported != "" && strings.EqualFold(match[1], "pydantic") && strings.HasPrefix(match[3], "2.") && !strings.HasPrefix(match[3]+".", supported+".") {
			return fmt.Errorf("the Python engine cannot run pydantic %s: %s", match[3], c.Engine.pydanticAdvice())
		}
	}
	return nil
}

// replacePydantic rejects a pydantic that the engine cannot run, or replaces it if the manifest agrees.
func (c *collector) replacePydantic(ctx context.Context) error {
	installed := c.vendoredVersions()
	unsupported := c.Engine.checkPydantic(installed)
	if !c.EnginePydantic || (unsupported == nil && (installed["pydantic"] != "" || !c.declared["pydantic"])) {
		return unsupported
	}
	return c.replacePackages(ctx, "pydantic=="+c.Engine.Pydantic)
}

// replacePsycopg2 gives Django psycopg 3, which it supports equally. Other code would notice the differences.
func (c *collector) replacePsycopg2(ctx context.Context) error {
	installed := c.vendoredVersions()
	if !slices.ContainsFunc([]string{"psycopg2", "psycopg2-binary"}, func(name string) bool { return c.declared[name] || installed[name] != "" }) {
		return nil
	}
	c.removePackage("psycopg2", "psycopg2_binary")
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		if c.needsPsycopg2(name, installed) {
			return fmt.Errorf("%s imports psycopg2, whose native code cannot run as WebAssembly: change the code and the requirements to psycopg 3 (see docs/write/databases.md), list the file in .perigeeignore if the app does not use it, or %s", name, advice.Container)
		}
	}
	switch {
	case installed["psycopg"] != "":
	case installed["django"] != "":
		c.warn("Django gets psycopg 3 in place of psycopg2, whose native code cannot run as WebAssembly: require psycopg[binary] instead to test with the same driver")
		return c.replacePackages(ctx, psycopgRequirement)
	default:
		c.warn("psycopg2 is left out, because its native code cannot run as WebAssembly: require psycopg 3 instead, whose SQLAlchemy URLs start with postgresql+psycopg://, or %s", advice.Container)
	}
	return nil
}

// needsPsycopg2 reports whether a file imports psycopg2 and has no alternative. Many packages have optional modules for
// it, so only their unconditional imports count. The runtime explains the failure of any other.
func (c *collector) needsPsycopg2(name string, installed packageVersions) bool {
	top, _, _ := strings.Cut(strings.TrimPrefix(name, LibDir+"/"), "/")
	isPackage := isWithinDir(name, LibDir) || installed[normalizePackageName(top)] != ""
	if path.Ext(name) != ".py" || (isPackage && (top == "django" || strings.Contains(name, "psycopg"))) || !bytes.Contains(c.Files[name], []byte("psycopg2")) {
		return false
	}
	imports := psycopg2ImportPattern.FindAllSubmatch(c.Files[name], -1)
	return slices.ContainsFunc(imports, func(match [][]byte) bool { return !isPackage || len(match[1]) == 0 }) &&
		!testFilePattern.MatchString(name) && !psycopg3ImportPattern.Match(c.Files[name])
}

// replacePackages installs a requirement. It and its dependencies replace the collected packages of the same names.
func (c *collector) replacePackages(ctx context.Context, requirement string) error {
	site, err := c.installOne(ctx, requirement)
	if err != nil {
		return err
	}
	for _, distInfo := range glob(site, "*.dist-info") {
		name, _, _ := strings.Cut(filepath.Base(distInfo), "-")
		c.removePackage(name) // these packages are all imported under the name of their distribution
	}
	return c.addInstalledPackages(site, nil)
}

// removePackage removes the modules and the metadata with the given names, from LibDir and from packages that are
// installed in the project itself.
func (c *collector) removePackage(names ...string) {
	matches := func(entry string) bool {
		return slices.Contains(names, strings.ToLower(entry[:strings.IndexAny(entry+".", "-./")]))
	}
	isInRoot := slices.ContainsFunc(glob(c.Dir, "*.dist-info"), matches)
	maps.DeleteFunc(c.Files, func(file string, _ []byte) bool {
		rest, isInLib := strings.CutPrefix(file, LibDir+"/")
		return (isInLib || isInRoot) && matches(rest)
	})
	c.OmittedNativeModules = slices.DeleteFunc(c.OmittedNativeModules, matches)
}
