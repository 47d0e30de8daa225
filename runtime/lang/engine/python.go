package engine

import (
	_ "embed"
	"fmt"
	"os"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// PythonEnvVar is the environment variable that selects a Python engine file instead of the embedded one.
const PythonEnvVar = "PERIGEE_PYTHON"

// The Python engine contains the native module of one version of pydantic-core. The module also works for the earlier
// patch releases of that version.
const (
	PydanticCore = "2.50.5"
	Pydantic     = "2.14.4" // the release of pydantic that requires PydanticCore
)

// PythonNotices lists the third-party code in the Python engine, with its licences.
//
//go:embed python/NOTICES
var PythonNotices string

//go:embed python.wasm.zst
var pythonZstd []byte

// EmbeddedPython is CPython from componentize-py, with its standard library and a few native modules. The runtime around
// a program (runtime/lang/python) is part of each bundle, so changing it needs no new engine and no compilation.
var EmbeddedPython = &Engine{
	Language:            "Python",
	Version:             "0.25.1",
	Size:                37196787,
	compressedComponent: pythonZstd,
	Digest:              mustDigest(perigee.ParseDigest("b3:7976241ed7b495a06eb71d2ddffe2d3507dcf25d1d3c9d1ef6c0a116f509b406")),
}

// pythonEnginesByPath caches the engines that PythonEnvVar has selected, by path.
var pythonEnginesByPath sync.Map

// Python returns the engine for new deploys of Python functions: the file that PythonEnvVar names, or EmbeddedPython.
func Python() (*Engine, error) {
	path := os.Getenv(PythonEnvVar)
	if path == "" {
		return EmbeddedPython, nil
	}
	if e, ok := pythonEnginesByPath.Load(path); ok {
		return e.(*Engine), nil
	}
	e, err := readPythonEngine(path)
	if err != nil {
		return nil, fmt.Errorf("%s=%s: %w; unset the variable to use the built-in engine", PythonEnvVar, path, err)
	}
	pythonEnginesByPath.Store(path, e)
	return e, nil
}

func readPythonEngine(path string) (*Engine, error) {
	packed, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	e := &Engine{Language: EmbeddedPython.Language, Version: EmbeddedPython.Version, compressedComponent: packed}
	b, err := e.Component()
	if err != nil {
		return nil, err
	}
	e.Digest, e.Size = digest.Sum(b), perigee.Bytes(len(b))
	return e, nil
}
