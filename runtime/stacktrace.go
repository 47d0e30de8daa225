package runtime

import (
	"bufio"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Compiled code has no function names, which would take memory for every loaded module. They are in a file of the code
// cache, which is read only after a failure. Line n, counting from 0, has the name of function n or is empty.
const (
	maxNamedFunctions    = 1 << 20
	maxFunctionNameBytes = 8 << 10
	maxNamesFileBytes    = 16 << 20
)

func (r *Runtime) functionNamesPath(rec compileRecord) string {
	return filepath.Join(r.config.Dir, moduleDir, digestFileName(rec.Module)+".names")
}

// storeFunctionNames writes a module's file of names, unless it exists. Failures are only logged.
func (r *Runtime) storeFunctionNames(rec compileRecord, wasm []byte) {
	path := r.functionNamesPath(rec)
	if info, err := os.Stat(path); err == nil && info.Size() > 0 {
		return
	}

	names, err := functionNames(rec, wasm)
	if err == nil {
		err = osfile.WriteAtomic(path, encodeFunctionNames(names))
	}
	if err != nil {
		r.config.Logger.Warn("failed to cache function names", "digest", rec.Module, "err", err)
	}
}

func functionNames(rec compileRecord, wasm []byte) (iter.Seq2[uint32, string], error) {
	if rec.Report.ABI != ABIComponent {
		return wasmbin.FunctionNames(wasm), nil
	}
	outline, _, err := component.Outline(wasm)
	if err != nil {
		return nil, err
	}
	linked, err := component.Link(outline, wasihttp.Provided)
	if err != nil {
		return nil, err
	}
	return linked.FunctionNames, nil
}

func encodeFunctionNames(names iter.Seq2[uint32, string]) (file []byte) {
	line := uint32(0)
	for index, name := range names {
		if index < line || index >= maxNamedFunctions || len(file) > maxNamesFileBytes {
			continue
		}
		name, _, _ = strings.Cut(name[:min(len(name), maxFunctionNameBytes)], "\n")
		file = append(file, strings.Repeat("\n", int(index-line))+name+"\n"...)
		line = index + 1
	}
	return append(file, '\n') // Only a crash leaves an empty file.
}

// guestFramePattern matches a function without a name in wazero's stack trace. Host functions have names.
var guestFramePattern = regexp.MustCompile(`\n\t\.\$(\d+)\(`)

// logStackTrace logs the named functions that were running when a call of a compiled guest failed with err.
func (q *invocation) logStackTrace(err error) {
	if err == nil || q.rev.program != nil { // The functions of an interpreter say nothing about its program.
		return
	}
	log := q.exchange.Log
	if crash := log.Crash(); strings.HasPrefix(crash, "panic: ") || strings.HasPrefix(crash, "fatal error: ") {
		return // Go has printed a better trace.
	}

	var frames []uint32
	for _, match := range guestFramePattern.FindAllStringSubmatch(err.Error(), -1) {
		index, _ := strconv.ParseUint(match[1], 10, 32)
		frames = append(frames, wasmbin.OriginalFuncIndex(uint32(index)))
	}
	names := readFunctionNames(q.runtime.functionNamesPath(q.rev.compileRecord), frames)
	if len(names) == 0 {
		return
	}

	log.Close() // The guest's last line comes first.
	log.Renew() // An endless loop may have used up the request's limit.
	log.Line(slog.LevelError, []byte("stack trace, innermost call first:"))
	for _, index := range slices.Compact(frames) {
		if name := names[index]; name != "" {
			log.Line(slog.LevelError, fmt.Appendf(nil, "    at %s", demangleRust(name)))
		}
	}
}

// readFunctionNames returns the names that a file has for the given functions.
func readFunctionNames(path string, indices []uint32) map[uint32]string {
	if len(indices) == 0 {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()

	names, last := map[uint32]string{}, slices.Max(indices)
	lines := bufio.NewScanner(f)
	for index := uint32(0); index <= last && lines.Scan(); index++ {
		if len(lines.Bytes()) > 0 && slices.Contains(indices, index) {
			names[index] = lines.Text()
		}
	}
	return names
}
