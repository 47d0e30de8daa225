package runtime

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/runtime/abi/cgi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// ErrRefused explains why a module cannot run as a function. Every node rejects the same module, so its author has to
// fix it.
type ErrRefused struct {
	Rule   string // stable identifier: a rule of runtime/wasm/wasmbin, "abi", "imports", "max-module", "memory" or "compile"
	Offset int    // byte offset in the module, or 0 if the rule applies to the whole module
	Detail string // the problem and how to fix it
}

// Error returns the rule, the offset if there is one, and the detail.
func (e *ErrRefused) Error() string {
	if e.Offset > 0 {
		return fmt.Sprintf("module refused: %s at offset %d: %s", e.Rule, e.Offset, e.Detail)
	}
	return fmt.Sprintf("module refused: %s: %s", e.Rule, e.Detail)
}

// Values of Report.ABI.
const (
	ABIHTTPWasm  = "http-wasm" // an http-wasm handler
	ABICGI       = "cgi"       // a WASI command that speaks CGI/1.1
	ABIComponent = "wasi-http" // a wasi:http 0.2 or 0.3 component
)

// Report describes a module that has passed validation.
type Report struct {
	ABI       string        `json:"abi"`
	Imports   []string      `json:"imports"` // "module.name", sorted
	MemoryMin perigee.Bytes `json:"memory_min"`
	MemoryMax perigee.Bytes `json:"memory_max"` // 4 GiB if the module declares no maximum
	Size      perigee.Bytes `json:"size"`       // size of the whole module
	Code      perigee.Bytes `json:"code"`       // size of the function bodies
	Functions int           `json:"functions"`
	Compiled  perigee.Bytes `json:"compiled"`   // size of the machine code, or 0 if not compiled
	Compile   int64         `json:"compile_ms"` // compilation time in milliseconds
	Warnings  []string      `json:"warnings,omitempty"`
}

const pageBytes = 64 << 10

// Check validates a module without compiling or running it, and returns a report or an *ErrRefused. It is safe on
// untrusted input and runs in linear time. For a component it skips the function bodies, which Admit rejects only if
// they are malformed, and Report.Code is 0.
func Check(wasm []byte) (Report, error) {
	core, isComponent, err := wasm, wasmbin.Sniff(wasm) == wasmbin.Component, error(nil)
	if isComponent {
		core, _, err = linkWithoutCode(wasm)
	}
	if err != nil {
		return Report{}, asRefusedError(err)
	}
	m, err := wasmbin.Check(core)
	if err != nil {
		return Report{}, asRefusedError(err)
	}
	if isComponent {
		m.Code = 0
	}
	return buildReport(m, isComponent, wasm)
}

// checkAndLink is like Check, but also validates a component's code and returns its linked form (nil for core modules).
func checkAndLink(wasm []byte, link func([]byte) (*wasmbin.Rewritten, error)) (Report, *wasmbin.Rewritten, error) {
	if wasmbin.Sniff(wasm) != wasmbin.Component {
		rep, err := Check(wasm)
		return rep, nil, err
	}
	linked, err := link(wasm)
	if err != nil {
		return Report{}, nil, asRefusedError(err)
	}
	rep, err := buildReport(linked.Module, true, wasm)
	return rep, linked, err
}

// buildReport describes m, which is a core module or the result of linking a component.
func buildReport(m *wasmbin.Module, isComponent bool, wasm []byte) (rep Report, err error) {
	rep = Report{
		Size:      perigee.Bytes(len(wasm)),
		Code:      perigee.Bytes(m.Code),
		Functions: m.Functions,
		MemoryMax: 4 * perigee.GiB,
	}
	if m.Memory != nil {
		rep.MemoryMin = perigee.Bytes(m.Memory.Min) * pageBytes
		if m.Memory.HasMax {
			rep.MemoryMax = perigee.Bytes(m.Memory.Max) * pageBytes
		}
	}
	for _, im := range m.Imports {
		rep.Imports = append(rep.Imports, im.Module+"."+im.Name)
	}
	slices.Sort(rep.Imports)
	if isComponent {
		rep.ABI = ABIComponent
	} else if rep.ABI, err = abiOf(m); err != nil {
		return Report{}, err
	}
	if err := checkImports(m, rep.ABI); err != nil {
		return Report{}, err
	}
	rep.Warnings = moduleWarnings(m, rep.ABI, wasm)
	return rep, nil
}

// Inspect validates and compiles a module as a node would, then discards the code. admit is the command line of the
// child process (see Config.Admit). The error is an *ErrRefused or a local failure.
func Inspect(ctx context.Context, admit []string, wasm []byte) (_ Report, err error) {
	dir, err := os.MkdirTemp("", "perigee-check-")
	if err != nil {
		return Report{}, fmt.Errorf("create compilation directory: %w", err)
	}
	defer os.RemoveAll(dir)
	r, err := New(Config{Dir: dir, Admit: admit, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return Report{}, err
	}
	defer func() { err = errors.Join(err, r.Close(ctx)) }()
	rec, err := r.ensureCompiled(ctx, digest.Sum(wasm), wasm)
	return rec.Report, err
}

// supportedABIsText is appended to errors about an unsupported ABI.
const supportedABIsText = "this release runs components of wasi:http 0.2 and 0.3, http-wasm handlers, which are core modules that export memory, handle_request and handle_response (Go programs become one with the package guest), and WASI commands as CGI programs"

// asRefusedError converts a wasmbin validation error to an *ErrRefused.
func asRefusedError(err error) error {
	var e *wasmbin.Error
	if !errors.As(err, &e) {
		return err
	}
	switch e.Rule {
	case "not-wasm":
		return &ErrRefused{Rule: e.Rule, Detail: "the file is not WebAssembly: it does not start with \"\\0asm\""}
	}
	return &ErrRefused{Rule: e.Rule, Offset: e.Offset, Detail: e.Detail}
}

// abiOf detects a module's ABI from its exports and imports.
func abiOf(m *wasmbin.Module) (string, error) {
	abiError := func(format string, args ...any) (string, error) {
		return "", &ErrRefused{Rule: "abi", Detail: fmt.Sprintf(format, args...)}
	}
	memory, hasMemory := m.Export("memory")
	exportsMemory := hasMemory && memory.Kind == wasmbin.Memory

	request, hasRequest := m.Export(httpwasm.HandleRequest)
	response, hasResponse := m.Export(httpwasm.HandleResponse)
	if hasRequest || hasResponse {
		for _, want := range []struct {
			name, sig string
			got       wasmbin.Export
			has       bool
		}{
			{httpwasm.HandleRequest, "() -> (i64)", request, hasRequest},
			{httpwasm.HandleResponse, "(i32, i32) -> ()", response, hasResponse},
		} {
			switch {
			case !want.has:
				return abiError("found an http-wasm handler without the export %s", want.name)
			case want.got.Kind != wasmbin.Func || want.got.Type.String() != want.sig:
				return abiError("the export %s is a %s %s; it must be a func %s", want.name, want.got.Kind, want.got.Type, want.sig)
			}
		}
		if !exportsMemory {
			return abiError("found an http-wasm handler that does not export its memory as \"memory\"")
		}
		return ABIHTTPWasm, nil
	}

	// A module for another host may export _start too, so it must be recognized before WASI commands are.
	if description := describeForeignABI(m); description != "" {
		return abiError("found %s; %s", description, supportedABIsText)
	}

	if start, ok := m.Export(cgi.Start); ok {
		switch {
		case start.Kind != wasmbin.Func || start.Type.String() != "() -> ()":
			return abiError("the export %s is a %s %s; it must be a func () -> ()", cgi.Start, start.Kind, start.Type)
		case !exportsMemory:
			return abiError("found a WASI command that does not export its memory as \"memory\"")
		}
		return ABICGI, nil
	}
	return abiError("found a module without a known entry point; %s", supportedABIsText)
}

// describeForeignABI names the kind of a module whose imports belong to another host. It returns "" for other modules.
func describeForeignABI(m *wasmbin.Module) string {
	for _, known := range []struct{ prefix, what string }{
		{"fastly_", "a Fastly Compute program"},
		{"wasi:http", "the core module of a component (convert it with wasm-tools component new)"},
		{"proxy_", "a proxy-wasm filter"},
		{"extism:", "an Extism plug-in"},
		{"wapc", "a waPC guest"},
		{"go", "a program for browsers (GOOS=js)"},
	} {
		if slices.ContainsFunc(m.Imports, func(im wasmbin.Import) bool {
			return strings.HasPrefix(im.Module, known.prefix) || (im.Module == "env" && strings.HasPrefix(im.Name, known.prefix))
		}) {
			return known.what
		}
	}
	return ""
}

// checkImports rejects imports that the host does not provide, and reports them in one error.
func checkImports(m *wasmbin.Module, abi string) error {
	known := map[string]map[string]string{wasip1.Module: wasip1.Signatures(), wasip1.TCP: wasip1.TCPSignatures(), outbound.Module: outbound.Signatures()}
	if abi == ABIHTTPWasm {
		for _, module := range []string{httpwasm.Module, httpwasm.Extension} {
			known[module] = httpwasm.Signatures(module)
		}
	}
	if abi == ABIComponent {
		known = map[string]map[string]string{}
		for _, im := range m.Imports {
			known[im.Module] = wasihttp.Signatures(im.Module)
		}
	}
	var problems []string
	for _, im := range m.Imports {
		name := im.Module + "." + im.Name
		sig, ok := known[im.Module][im.Name]
		switch {
		case !ok:
			problems = append(problems, fmt.Sprintf("the imported %s %s is not provided by the host", im.Kind, name))
		case im.Kind != wasmbin.Func:
			problems = append(problems, fmt.Sprintf("%s is imported as a %s, but the host provides it as a function", name, im.Kind))
		case signatureLetters(im.Type.Params)+":"+signatureLetters(im.Type.Results) != sig:
			problems = append(problems, fmt.Sprintf("%s is imported with the wrong signature %s", name, im.Type))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return &ErrRefused{Rule: "imports", Detail: summarizeList(problems) + "; guests may import functions of " + strings.Join(slices.Sorted(maps.Keys(known)), ", ")}
}

// summarizeList joins the first five items of a list and counts the rest.
func summarizeList(list []string) string {
	if n := len(list); n > 5 {
		return strings.Join(list[:5], "; ") + fmt.Sprintf(" and %d more", n-5)
	}
	return strings.Join(list, "; ")
}

func signatureLetters(types []wasmbin.ValueType) string {
	s := make([]byte, len(types))
	for i, t := range types {
		switch t {
		case wasmbin.I32:
			s[i] = 'i'
		case wasmbin.I64:
			s[i] = 'I'
		default:
			s[i] = '?'
		}
	}
	return string(s)
}

// goPackagesWithRandomInit lists Go packages whose init functions read random bytes or the time.
var goPackagesWithRandomInit = []string{
	"github.com/oklog/ulid/v2", "github.com/rs/xid", "github.com/sirupsen/logrus",
	"go.mongodb.org/mongo-driver/bson/primitive", "go.mongodb.org/mongo-driver/v2/bson",
}

// moduleWarnings describes behavior of the module that may surprise its author.
func moduleWarnings(m *wasmbin.Module, abi string, wasm []byte) (out []string) {
	if _, isEngine := m.Export(component.InitializeExport); abi == ABIComponent && !isEngine {
		out = absentImportWarnings(wasm)
	}
	for _, name := range goPackagesWithRandomInit {
		if abi != ABICGI && bytes.Contains(wasm, []byte(name+".init")) {
			out = append(out, name+" reads random bytes or the time during startup, so the guest restarts for each request, which takes milliseconds; isolation = \"image\" avoids this, but all requests then share the derived values, including IDs")
		}
	}
	for _, im := range m.Imports {
		if im.Module == wasip1.Module && im.Name == "sock_accept" && !isGoModule(m) {
			return append(out, "the module imports sock_accept, which always fails because functions cannot accept connections")
		}
	}
	return out
}

// isGoModule recognises Go's runtime, which imports the socket functions whether they are used or not.
func isGoModule(m *wasmbin.Module) bool {
	for _, e := range m.Exports {
		if e.Name == "_initialize" {
			for _, im := range m.Imports {
				if im.Name == "sched_yield" {
					return true
				}
			}
		}
	}
	return false
}
