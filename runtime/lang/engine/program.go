package engine

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing/fstest"
	"time"
)

// envModuleName is the module that exports a JavaScript program's environment: `import env from "./env.js"`. It is
// generated on the node instead of being bundled, because it may contain secrets.
const (
	envModuleName = "env.js"
	envJSONName   = "env.json" // the environment for other languages
)

// The JavaScript engine runs initScript before the program, in a separate global that has its low-level bindings. The
// script allocates the buffer through which host calls exchange data, which runtime/lang/js/host.ts takes from the
// global object.
const (
	initScriptName = "init.js"
	initScript     = `const [memory, realloc, , call] = $bindings;
contentGlobal.perigeeHost = { memory, address: realloc(0, 0, 8, 65536), call };`
)

// A portable component runs portableInitScript instead. Its host call is a stub that traps, which is the only way for
// runtime/lang/js/runtime/engine-transport.ts to abort a response.
const (
	portableInitScriptName = "portable-init.js"
	portableInitScript     = `contentGlobal.perigeeTrap = $bindings[3];`
)

// rejectionsScript follows initScript if the program can run as a resident instance, or calls watchRejections.
//
//go:embed rejections.js
var rejectionsScript string

// WithGeneratedFiles adds the generated environment and initialization files to a program's files.
func WithGeneratedFiles(source fs.FS, env map[string]string) fs.FS {
	b, err := json.Marshal(env)
	if err != nil || env == nil {
		b = []byte("{}") // env is nil; a string map always encodes
	}
	return programFS{source, b}
}

// InMemoryFS returns a read-only file system with the given files.
func InMemoryFS(files map[string][]byte) fs.FS {
	all := fstest.MapFS{}
	for name, b := range files {
		all[name] = &fstest.MapFile{Data: b, Mode: 0o444}
	}
	return all
}

type programFS struct {
	fs.FS
	env []byte
}

// Open implements fs.FS.
func (p programFS) Open(name string) (fs.File, error) {
	switch name {
	case envModuleName:
		return generatedFile{bytes.NewReader(append([]byte("export default "), p.env...)), name}, nil
	case initScriptName:
		return generatedFile{bytes.NewReader([]byte(p.initScript())), name}, nil
	case portableInitScriptName:
		return generatedFile{bytes.NewReader([]byte(portableInitScript)), name}, nil
	case envJSONName:
		return generatedFile{bytes.NewReader(p.env), name}, nil
	}
	return p.FS.Open(name)
}

func (p programFS) initScript() string {
	script, _ := fs.ReadFile(p.FS, "source.js") // the engine reports the error
	mayBeResident := bytes.Contains(script, []byte(`"start.resident"`))
	if !mayBeResident && !bytes.Contains(script, []byte(".watchRejections")) {
		return initScript
	}

	table, _ := json.Marshal(JavaScriptAddresses)
	return initScript + "\n" + strings.Replace(rejectionsScript, "/* arguments */ {}, false", fmt.Sprintf("%s, %t", table, mayBeResident), 1)
}

// generatedFile is a generated file. It implements both fs.File and fs.FileInfo.
type generatedFile struct {
	*bytes.Reader
	name string
}

var _ io.Seeker = generatedFile{}

func (f generatedFile) Stat() (fs.FileInfo, error) { return f, nil }
func (generatedFile) Close() error                 { return nil }
func (f generatedFile) Name() string               { return f.name }
func (generatedFile) Mode() fs.FileMode            { return 0o444 }
func (generatedFile) ModTime() time.Time           { return time.Time{} }
func (generatedFile) IsDir() bool                  { return false }
func (generatedFile) Sys() any                     { return nil }
