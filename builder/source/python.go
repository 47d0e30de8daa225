package source

import (
	"context"
	"encoding/json"
	"maps"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/runtime/lang"
)

// IsPython reports whether a file name has the extension of Python source.
func IsPython(file string) bool { return filepath.Ext(file) == ".py" }

// PythonSourceDir is the prefix of the project's files and packages in Program.Files.
const PythonSourceDir = "source/"

// PythonProgram makes a program from a collected project. settings are additional keys for program.json, which
// configures the Python runtime.
func PythonProgram(entry string, c *pyproject.Contents, settings map[string]any) (*Program, error) {
	// The runtime uses the omitted modules to explain a failed import.
	omitted := maps.Clone(c.Omitted)
	maps.DeleteFunc(omitted, func(name, _ string) bool { return !IsPython(name) })
	config := map[string]any{"file": entry, "module": c.Module, "path": c.Path, "compiled": append([]string{}, c.OmittedNativeModules...), "omitted": omitted}
	maps.Copy(config, settings)
	text, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	p := &Program{Files: pythonRuntime(), Notes: c.Warnings}
	p.Files["program.json"] = text
	for name, content := range c.Files {
		p.Files[PythonSourceDir+name] = content
	}
	return p, nil
}

// bundlePython bundles a Python project that has no manifest.
func bundlePython(dir, file string, o Options) (*Program, error) {
	contents, err := pyproject.Collect(context.Background(), pyproject.Config{Dir: dir, Entry: file, Include: o.Include})
	if err != nil {
		return nil, err
	}
	return PythonProgram(file, contents, map[string]any{"warm": o.Warm})
}

// PythonCompiler returns a program that receives a JSON object of source texts and responds with their bytecode.
func PythonCompiler() map[string][]byte {
	files := pythonRuntime()
	files["program.json"], files[PythonSourceDir+"compile.py"] = []byte(`{"file":"compile.py"}`), lang.PythonCompiler
	return files
}

// PythonModule is a source file that can be compiled ahead of time.
type PythonModule struct {
	Source    []byte
	Bytecode  string // the key of Program.Files at which the runtime looks for the result
	InProject bool   // true for the project's own modules, false for packages and the runtime
}

// minPrecompileBytes is the amount of source, in bytes, that a node compiles faster than the compiler can be started.
const minPrecompileBytes = 64 << 10

// PythonModules returns the modules that are worth compiling, by their file names in tracebacks.
func (p *Program) PythonModules() map[string]PythonModule {
	modules, size := map[string]PythonModule{}, 0
	for file, content := range p.Files {
		if !IsPython(file) {
			continue
		}
		if name, ok := strings.CutPrefix(file, PythonSourceDir); ok {
			modules[name] = PythonModule{content, "compiled/" + name + "c", !strings.HasPrefix(name, pyproject.LibDir+"/")}
			size += len(content)
		} else if name, ok := strings.CutPrefix(file, "runtime/"); ok {
			modules["<perigee>/"+name] = PythonModule{content, "compiled/.perigee/" + name + "c", false}
		}
	}
	if size <= minPrecompileBytes {
		return nil
	}
	return modules
}
