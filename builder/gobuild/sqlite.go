package gobuild

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/release"
)

// sqliteDrivers maps the modules of SQLite drivers to the overlay files that stand in for their packages, by directory.
// The originals do not work under WASI, and a function has no disk for them.
var sqliteDrivers = map[string]map[string]string{
	"github.com/mattn/go-sqlite3": {".": "mattn"},
	"modernc.org/sqlite":          {".": "modernc", "lib": "modernc_lib"},
}

const sqlImportPath = guestImportPath + "/sql"

// importedSQLiteDrivers returns the first package that the program imports from each module in sqliteDrivers.
func (b *builder) importedSQLiteDrivers() (found []goPackage) {
	for _, module := range slices.Sorted(maps.Keys(sqliteDrivers)) {
		if i := slices.IndexFunc(b.packages, func(p goPackage) bool { return p.Module.Path == module }); i >= 0 {
			found = append(found, b.packages[i])
		}
	}
	return found
}

// replaceSQLiteDriver puts package guest/sql behind the import paths of the module that p belongs to.
func (b *builder) replaceSQLiteDriver(ctx context.Context, p goPackage) error {
	driver, err := b.addSQLPackage()
	if err != nil {
		return err
	}
	root := strings.TrimSuffix(p.Dir, filepath.FromSlash(strings.TrimPrefix(p.ImportPath, p.Module.Path)))
	if b.inModuleCache(root) {
		if root, err = b.redirectModule(ctx, p.Module.Path, p.Module.GoMod); err != nil {
			return fmt.Errorf("replace %s with the driver for replicated databases: %w", p.Module.Path, err)
		}
	}
	for dir, name := range sqliteDrivers[p.Module.Path] {
		originals, _ := os.ReadDir(filepath.Join(root, dir)) // a redirected module has none
		for _, file := range originals {
			if !file.IsDir() && file.Name() != "go.mod" {
				b.overlay[filepath.Join(root, dir, file.Name())] = nil
			}
		}
		b.overlay[filepath.Join(root, dir, "perigee.go")] = withLanguageVersion(strings.Replace(string(overlayFile(name)), sqlImportPath, driver, 1))
	}
	return nil
}

// addSQLPackage returns the import path of guest/sql. Unless the program imports it, this is a copy, because the
// program's version of the guest module may lack it.
func (b *builder) addSQLPackage() (string, error) {
	if b.imports(sqlImportPath) {
		return sqlImportPath, nil
	}
	main := b.mainPackage()
	if b.importsGuest() { // otherwise addAdapter copies the whole module
		files := map[string][]byte{}
		guest, err := release.GuestModuleFiles()
		if err == nil {
			guest, err = fs.Sub(guest, "sql")
		}
		if err == nil {
			err = addPackages(files, "guest/sql", guest)
		}
		if err != nil {
			return "", err
		}
		for name, text := range files {
			b.overlay[filepath.Join(main.Dir, adapterDir, name)] = withLanguageVersion(string(text))
		}
	}
	return main.ImportPath + "/" + adapterDir + "/guest/sql", nil
}

// redirectModule replaces a module with a directory that exists only in the overlay, because overlays do not apply to
// the module cache. The directory gets the original go.mod, so that the versions of other modules stay the same.
func (b *builder) redirectModule(ctx context.Context, module, goMod string) (dir string, err error) {
	tool, file := "mod", b.mainPackage().Module.GoMod
	if b.goWork != "" && b.goWork != "off" {
		tool, file = "work", b.goWork
	}
	if b.overlay[file] == nil {
		if b.overlay[file], err = os.ReadFile(file); err != nil {
			return "", err
		}
	}
	scratch := filepath.Join(b.tempDir, "edited."+tool)
	if err := os.WriteFile(scratch, b.overlay[file], 0o600); err != nil {
		return "", err
	}
	target := "./" + adapterDir + "modules/" + module // a relative path keeps the build reproducible
	if b.overlay[file], err = b.runGo(ctx, tool, "edit", "-print", "-replace", module+"="+target, scratch); err != nil {
		return "", err
	}
	dir = filepath.Join(filepath.Dir(file), target)
	requirements, err := os.ReadFile(goMod)
	b.overlay[filepath.Join(dir, "go.mod")] = requirements
	return dir, err
}
