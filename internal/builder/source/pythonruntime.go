package source

import (
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee/internal/lang"
)

// pythonRuntime returns the files that every Python bundle contains, by their names in the bundle: runtime.py, which
// the engine runs, and the packages that it imports.
func pythonRuntime() map[string][]byte {
	files := map[string][]byte{}
	err := fs.WalkDir(lang.Python, "python", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, ".py") {
			return err
		}
		name := strings.TrimPrefix(file, "python/")
		if name != "runtime.py" {
			name = "runtime/" + name
		}
		files[name], err = lang.Python.ReadFile(file)
		return err
	})
	if err != nil {
		panic(err) // embedded files are always readable
	}
	return files
}
