package pipeline

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// compileBatchBytes is the number of source bytes per batch, which takes up to about a second to compile.
const compileBatchBytes = 256 << 10

// CompilePython adds bytecode for a program's modules, which makes it start several times faster. The engine
// compiles them in a separate sandbox, and the results are cached. In dev, the project's own modules are skipped, so
// that saving a file does not start the compiler.
func CompilePython(ctx context.Context, p *source.Program, dev bool, progress io.Writer) error {
	modules := p.PythonModules()
	maps.DeleteFunc(modules, func(_ string, m source.PythonModule) bool { return dev && m.InProject })
	if len(modules) == 0 {
		return nil
	}
	e, err := engine.Python()
	if err != nil {
		return err
	}
	cache, err := CodeCacheDir()
	if err != nil {
		return err
	}
	bytecodeDir := filepath.Join(filepath.Dir(cache), "python")
	if err := os.MkdirAll(bytecodeDir, 0o700); err != nil {
		return err
	}
	file := func(name string) string {
		h := digest.New()
		fmt.Fprintf(h, "%s\n%s\n", e.Digest, name)
		h.Write(modules[name].Source)
		return filepath.Join(bytecodeDir, fmt.Sprintf("%x", h.Sum(nil)))
	}
	var missing []string
	for _, name := range slices.Sorted(maps.Keys(modules)) {
		code, err := os.ReadFile(file(name))
		if err != nil {
			missing = append(missing, name)
		} else if len(code) > 0 { // an empty file marks source that did not compile
			p.Files[modules[name].Bytecode] = code
		}
	}
	if len(missing) == 0 {
		return nil
	}
	fmt.Fprintf(progress, "compiling Python modules to bytecode: %d of %d\n", len(missing), len(modules))
	stop := ReportCompileProgress(progress, true)
	c, err := startPythonCompiler(ctx, e)
	stop()
	if err != nil {
		return fmt.Errorf("compile Python modules: %w", err)
	}
	defer c.Close(context.WithoutCancel(ctx))
	for len(missing) > 0 {
		batch, size := map[string][]byte{}, 0
		for len(missing) > 0 && size < compileBatchBytes {
			text := modules[missing[0]].Source
			batch[missing[0]], size, missing = text, size+len(text), missing[1:]
		}
		code, err := compilePythonBatch(ctx, c, batch)
		if err != nil {
			return fmt.Errorf("compile Python modules: %w", err)
		}
		for name := range batch {
			if len(code[name]) > 0 {
				p.Files[modules[name].Bytecode] = code[name]
			}
			if err := osfile.WriteAtomic(file(name), code[name]); err != nil {
				return err
			}
		}
	}
	return nil
}

const pythonCompilerName = "compiler" // name and revision ID under which the bytecode compiler is loaded

// startPythonCompiler loads the bytecode compiler into the Python engine.
func startPythonCompiler(ctx context.Context, e *engine.Engine) (*runtime.Runtime, error) {
	r, err := NewPrivateRuntime()
	if err != nil {
		return nil, err
	}
	program := &runtime.Program{
		Engine:    e.Digest,
		Component: func(context.Context) ([]byte, error) { return e.Component() },
		Files:     engine.WithGeneratedFiles(engine.InMemoryFS(source.PythonCompiler()), nil),
	}
	if err := r.Load(ctx, pythonCompilerName, runtime.Spec{
		Function: pythonCompilerName,
		Digest:   e.Digest,
		Program:  program,
		Limits:   perigee.Limits{Memory: perigee.DefaultMemory},
	}); err != nil {
		return nil, errors.Join(err, r.Close(ctx))
	}
	return r, nil
}

// compilePythonBatch compiles one batch of files.
func compilePythonBatch(ctx context.Context, r *runtime.Runtime, texts map[string][]byte) (code map[string][]byte, err error) {
	body, err := json.Marshal(texts)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	w := flow.Recorder{MaxBody: math.MaxInt}
	if _, err := r.Invoke(ctx, pythonCompilerName, &w, req, nil); err != nil {
		return nil, err
	}
	if w.Status != http.StatusOK {
		return nil, fmt.Errorf("the Python bytecode compiler responded with status %d", w.Status)
	}
	err = json.Unmarshal(w.Body, &code)
	return code, err
}
