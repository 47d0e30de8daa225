package pyproject

import (
	"cmp"
	"fmt"
	"iter"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// versionFiles name the Python version of a project. Each pattern captures the major and the minor version.
var versionFiles = []struct {
	name    string
	pattern *regexp.Regexp
}{
	{"runtime.txt", regexp.MustCompile(`(?m)^(?:python-)?(\d)\.(\d+)`)},
	{".python-version", regexp.MustCompile(`(?m)^[a-z@-]*(\d)\.(\d+)`)},
	{"Pipfile", regexp.MustCompile(`(?m)^python_(?:full_)?version\s*=\s*["'](\d)\.(\d+)`)},
	{"app.yaml", regexp.MustCompile(`(?m)^runtime:\s*["']?python(\d)(\d+)`)},
}

// versionClausePattern matches one clause of a version range, in the syntax of PEP 440 or of Poetry.
var versionClausePattern = regexp.MustCompile(`(===?|!=|~=|[<>]=?|[~^]|)\s*(\d+(?:\.\d+)*)(\.\*)?\w*`)

// VersionWarning returns a warning if a version such as "3.12", which source names, is not the engine's, and else "".
func (e Engine) VersionWarning(source, version string) string {
	if e.Python == "" || version == e.Python {
		return ""
	}
	return fmt.Sprintf("%s asks for Python %s, but functions run on Python %s: test the app with that version, because packages from before its release may fail on it", source, version, e.Python)
}

// checkPythonVersion warns about the first file that asks for another Python than the engine's.
func (c *collector) checkPythonVersion() {
	for _, dir := range []string{c.nearestDir(IsProject), c.Dir} {
		if warning := c.Engine.versionWarningIn(dir); warning != "" {
			c.warn("%s", warning)
			return
		}
	}
}

func (e Engine) versionWarningIn(dir string) string {
	for file, versions := range wantedVersions(dir) {
		if e.Python != "" && !admitsSeries(versions, e.Python) {
			return e.VersionWarning(file, versions)
		}
	}
	return ""
}

// containerSeries are the series of Python's image, in order of preference.
var containerSeries = []string{"3.13", "3.14", "3.12", "3.11", "3.10", "3.9", "3.8", "3.7", "3.15"}

// ContainerSeries returns the series of Python that a project asks for, or the default. The versions in pinned take
// precedence over the project's files.
func ContainerSeries(dir string, pinned []string) string {
	wanted := slices.Clone(pinned)
	for _, versions := range wantedVersions(dir) {
		wanted = append(wanted, versions)
	}

	for _, versions := range wanted {
		i := slices.IndexFunc(containerSeries, func(series string) bool { return admitsSeries(versions, series) })
		if i >= 0 && versionClausePattern.MatchString(versions) {
			return containerSeries[i]
		}
	}
	return containerSeries[0]
}

// wantedVersions yields each file that names a series or a range of Python, together with that text.
func wantedVersions(dir string) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for _, file := range versionFiles {
			text, _ := strict.ReadThirdPartyConfig(filepath.Join(dir, file.name)) // the file is optional
			match := file.pattern.FindSubmatch(text)
			if match != nil && !yield(file.name, fmt.Sprintf("%s.%s", match[1], match[2])) {
				return
			}
		}

		var config struct {
			Project map[string]any
			Tool    struct {
				Poetry struct{ Dependencies map[string]any }
			}
		}
		_ = (&requirements{dir: dir}).readTOML(pyprojectFile, &config) // the file is optional, and addDependencies reports its errors
		for _, value := range []any{config.Project["requires-python"], config.Tool.Poetry.Dependencies["python"]} {
			if versions, ok := value.(string); ok && !yield(pyprojectFile, versions) {
				return
			}
		}
	}
}

// admitsSeries reports whether a version range contains a release of a series such as "3.14".
func admitsSeries(versions, series string) bool {
	return slices.ContainsFunc(strings.Split(versions, "||"), func(alternative string) bool {
		return !slices.ContainsFunc(versionClausePattern.FindAllStringSubmatch(alternative, -1), func(clause []string) bool {
			return !clauseAdmitsSeries(clause[1], parseVersion(clause[2]), clause[3] != "", parseVersion(series))
		})
	})
}

func clauseAdmitsSeries(operator string, version []int, isWildcard bool, series []int) bool {
	order := slices.Compare(series, append(slices.Clip(version), 0)[:2])
	sharesPrefix := func(n int) bool { n = min(n, len(version), 2); return slices.Equal(series[:n], version[:n]) }
	switch operator {
	case ">", ">=":
		return order >= 0
	case "<":
		return cmp.Or(order, -slices.Max(append([]int{0}, version[min(2, len(version)):]...))) < 0
	case "<=":
		return order <= 0
	case "!=":
		return !isWildcard || !sharesPrefix(2)
	case "~=":
		return order >= 0 && sharesPrefix(len(version)-1)
	case "^":
		return order >= 0 && sharesPrefix(1)
	}
	return sharesPrefix(2)
}

// parseVersion returns at least one number.
func parseVersion(text string) (numbers []int) {
	for part := range strings.SplitSeq(text, ".") {
		n, _ := strconv.Atoi(part) // on error n is 0 or the largest value
		numbers = append(numbers, n)
	}
	return numbers
}
