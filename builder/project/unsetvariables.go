package project

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/envscan"
	"github.com/perigee-edge/perigee/builder/source"
)

// UnsetDatabaseURLs returns the variables for databases that the code of a packed project reads, and that are not among
// the names in set. It leaves out those for which the function has a substitute, since code often tries several.
func (p *Project) UnsetDatabaseURLs(set []string) []string {
	return p.unsetDatabaseURLs(p.ownCodeFiles(), set)
}

func (p *Project) unsetDatabaseURLs(files, set []string) []string {
	isHyperdrive := func(b binding) bool { return b.Type == bindHyperdrive }
	provided := map[envscan.Kind]bool{
		envscan.SQL: len(p.Manifest.SQL) > 0 || slices.ContainsFunc(p.jsRuntimeConfig.Bindings, isHyperdrive),
	}
	for _, name := range set {
		if envscan.IsAddress(name) {
			provided[envscan.KindOf(name)] = true
		}
	}

	return slices.DeleteFunc(envscan.DatabaseURLs(p.Dir, files), func(name string) bool {
		return provided[envscan.KindOf(name)]
	})
}

// databaseAdvice follows the lines of a container. It is not one of them, because an app may also work without its database.
func (p *Project) databaseAdvice() string {
	set := slices.AppendSeq(slices.Clone(p.Manifest.Secrets), maps.Keys(p.Manifest.Env))
	for _, v := range p.start.Secrets {
		set = append(set, v.Name)
	}

	names := p.unsetDatabaseURLs(envscan.Files(p.Dir), set)
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("\nthe code reads %s: for each database that the app needs, run `perigee secret set %s %s --dir .`, "+
		"and list the name under secrets and the host under outbound (docs/write/databases.md)\n", strings.Join(names, ", "), p.containerName(), names[0])
}

// ownCodeFiles returns the source files of the function, without its packages. Only the bundler tells exactly which they are.
func (p *Project) ownCodeFiles() []string {
	withoutOthers := func(extensions ...string) []string {
		return slices.DeleteFunc(envscan.Files(p.Dir), func(file string) bool { return !slices.Contains(extensions, filepath.Ext(file)) })
	}

	switch m := p.Manifest; {
	case m.Container != nil:
		return envscan.Files(filepath.Join(p.Dir, m.Container.Add))
	case p.isSite():
		return nil
	case m.Source == "":
		return withoutOthers(".go", ".rs")
	case source.IsPython(m.Source):
		return withoutOthers(".py")
	}
	return slices.DeleteFunc(slices.Clone(p.Inputs), func(file string) bool { return strings.Contains(filepath.ToSlash(file), "/node_modules/") })
}
