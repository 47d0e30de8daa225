package source

import _ "embed"

//go:embed python/runtime.py
var runtimePy []byte

// pythonRuntime returns a new map with the files of the Python runtime.
func pythonRuntime() map[string][]byte { return map[string][]byte{"runtime.py": runtimePy} }
