package source

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/Masterminds/semver/v3"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// packageRequirement is an import of a registry package, such as npm:hono@^4/cors.
type packageRequirement struct{ scheme, name, version, subpath string }

// requirementPattern also accepts esm.sh, which serves npm packages.
var requirementPattern = regexp.MustCompile(`^(npm:|jsr:|https://esm\.sh/)/?((?:@[\w.-]+/)?[\w.-]+)(?:@([^/?]+))?(/[^?]*)?(?:\?.*)?$`)

func parseRequirement(specifier string) (packageRequirement, bool) {
	m := requirementPattern.FindStringSubmatch(specifier)
	if m == nil {
		return packageRequirement{}, false
	}
	return packageRequirement{m[1], m[2], cmp.Or(m[3], "*"), m[4]}, true
}

// npmName returns the package's name in node_modules.
func (r packageRequirement) npmName() string {
	if r.scheme == "jsr:" {
		return "@jsr/" + strings.Replace(strings.TrimPrefix(r.name, "@"), "/", "__", 1)
	}
	return r.name
}

// chooseVersion returns the version to use: the locked one, or else the highest that satisfies the requirement, or "".
func (d *denoResolver) chooseVersion(r packageRequirement, available map[string]string) string {
	if locked, _, _ := strings.Cut(d.lockedVersions[r.scheme+r.name+"@"+r.version], "_"); available[locked] != "" {
		return locked
	}
	constraint, err := semver.NewConstraint(r.version)
	anyVersion := err != nil || r.version == "*" // a tag such as "latest" is not a range
	var best *semver.Version
	for version := range available {
		if v, err := semver.NewVersion(version); err == nil && (anyVersion || constraint.Check(v)) && (best == nil || v.GreaterThan(best)) {
			best = v
		}
	}
	if best == nil {
		return ""
	}
	return best.Original()
}

// findInstalled returns the directory whose node_modules has a suitable version of a package, or "" if none is installed.
func (d *denoResolver) findInstalled(r packageRequirement) (string, error) {
	available, other := map[string]string{}, ""
	for _, dir := range d.searchDirs {
		versions, _ := fs.Glob(os.DirFS(dir), "node_modules/.deno/"+strings.ReplaceAll(r.npmName(), "/", "+")+"@*") // the pattern is valid
		for _, at := range append([]string{"."}, versions...) {
			var pkg struct{ Version string }
			if strict.ReadJSONC(filepath.Join(dir, at, "node_modules", r.npmName(), "package.json"), &pkg) == nil && pkg.Version != "" {
				available[pkg.Version], other = cmp.Or(available[pkg.Version], filepath.Join(dir, at)), pkg.Version
			}
		}
	}
	version := d.chooseVersion(r, available)
	if version == "" && other != "" {
		return "", fmt.Errorf("the import needs %s@%s, but version %s is installed: install a matching version", r.name, r.version, other)
	}
	return available[version], nil
}

// relativeToURL resolves a relative import in a vendored file against that file's URL.
func (d *denoResolver) relativeToURL(importer, specifier string) string {
	if base, ok := d.urlByVendoredFile.Load(importer); ok && (strings.HasPrefix(specifier, ".") || strings.HasPrefix(specifier, "/")) {
		if u, err := base.(*url.URL).Parse(specifier); err == nil {
			return u.String()
		}
	}
	return specifier
}

const maxRedirects = 10

// findVendored returns the file in Deno's vendor directory for a jsr: or URL import, or fs.ErrNotExist.
func (d *denoResolver) findVendored(specifier string) (string, error) {
	for _, dir := range d.searchDirs {
		vendor := filepath.Join(dir, "vendor")
		address := specifier
		if r, ok := parseRequirement(specifier); ok && r.scheme == "jsr:" {
			address = d.jsrURL(vendor, r)
		}
		u, err := url.Parse(address)
		if err != nil || u.Host == "" {
			continue
		}
		var manifest struct {
			Modules map[string]struct{ Headers struct{ Location string } }
		}
		_ = strict.ReadJSONC(filepath.Join(vendor, "manifest.json"), &manifest) // Deno only writes it when needed
		for i := 0; i < maxRedirects && manifest.Modules[u.String()].Headers.Location != ""; i++ {
			if u, err = u.Parse(manifest.Modules[u.String()].Headers.Location); err != nil {
				return "", err
			}
		}
		if file := vendorPath(vendor, u); isFile(file) {
			d.urlByVendoredFile.Store(file, u)
			return file, nil
		}
	}
	return "", fs.ErrNotExist
}

// jsrURL returns the URL of the module that a vendored JSR package exports, or "".
func (d *denoResolver) jsrURL(vendor string, r packageRequirement) string {
	dir := filepath.Join(vendor, "jsr.io", r.name)
	entries, _ := os.ReadDir(dir) // the package may not be vendored
	available := map[string]string{}
	for _, e := range entries {
		if version, ok := strings.CutSuffix(e.Name(), "_meta.json"); ok {
			available[version] = filepath.Join(dir, e.Name())
		}
	}
	version := d.chooseVersion(r, available)
	var meta struct{ Exports map[string]string }
	if strict.ReadJSONC(available[version], &meta) != nil || meta.Exports["."+r.subpath] == "" {
		return ""
	}
	return "https://jsr.io/" + path.Join(r.name, version, meta.Exports["."+r.subpath])
}

// vendorPath returns the path under which Deno stores a URL. Deno renames segments that are not portable file names
// to "#NAME_HASH.EXT", where HASH is the start of the segment's SHA-256 digest.
func vendorPath(vendor string, u *url.URL) string {
	host := strings.ReplaceAll(u.Host, ":", "_")
	if u.Scheme != "https" {
		host = u.Scheme + "_" + host
	}
	segments := strings.Split(host+u.EscapedPath(), "/")
	if u.RawQuery != "" {
		segments[len(segments)-1] += "?" + u.RawQuery
	}
	at := vendor
	for i, segment := range segments {
		hash := fmt.Sprintf("%x", sha256.Sum256([]byte(segment)))[:5]
		entries, _ := os.ReadDir(at) // the caller notices a missing file
		for _, e := range entries {
			if e.Name()[0] == '#' && strings.Contains(e.Name(), hash) && e.IsDir() == (i < len(segments)-1) {
				segment = e.Name()
			}
		}
		at = filepath.Join(at, segment)
	}
	return at
}
