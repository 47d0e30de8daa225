package engine

import (
	"bytes"
	"encoding/json"
	"io"
	"io/fs"
	"testing/fstest"
	"time"
)

// envName is the module that exports a JavaScript program's environment: `import env from "./env.js"`. It is generated
// on the node instead of being bundled, because it may contain secrets.
const (
	envName  = "env.js"
	jsonName = "env.json" // the environment for other languages
)

// The JavaScript engine runs initScript before the program, in a separate global that has its low-level bindings. The
// script allocates the window for host calls, which internal/source/js/host.ts takes from the global object.
const (
	initName   = "init.js"
	initScript = `const [memory, realloc, , call] = $bindings;
contentGlobal.perigeeHost = { memory, address: realloc(0, 0, 8, 65536), call };`
)

// Files adds the generated environment and initialization files to a program's files.
func Files(source fs.FS, env map[string]string) fs.FS {
	b, err := json.Marshal(env)
	if err != nil || env == nil {
		b = []byte("{}") // env is nil; a string map always encodes
	}
	return program{source, b}
}

// InMemory returns a read-only file system with the given files.
func InMemory(files map[string][]byte) fs.FS {
	all := fstest.MapFS{}
	for name, b := range files {
		all[name] = &fstest.MapFile{Data: b, Mode: 0o444}
	}
	return all
}

type program struct {
	fs.FS
	env []byte
}

// Open implements fs.FS.
func (p program) Open(name string) (fs.File, error) {
	switch name {
	case envName:
		return envFile{bytes.NewReader(append([]byte("export default "), p.env...)), name}, nil
	case initName:
		return envFile{bytes.NewReader([]byte(initScript)), name}, nil
	case jsonName:
		return envFile{bytes.NewReader(p.env), name}, nil
	}
	return p.FS.Open(name)
}

// envFile is a generated file. It implements both fs.File and fs.FileInfo.
type envFile struct {
	*bytes.Reader
	name string
}

var _ io.Seeker = envFile{}

func (f envFile) Stat() (fs.FileInfo, error) { return f, nil }
func (envFile) Close() error                 { return nil }
func (f envFile) Name() string               { return f.name }
func (envFile) Mode() fs.FileMode            { return 0o444 }
func (envFile) ModTime() time.Time           { return time.Time{} }
func (envFile) IsDir() bool                  { return false }
func (envFile) Sys() any                     { return nil }
