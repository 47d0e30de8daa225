package runtime

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/atomicfile"
	"github.com/perigee-edge/perigee/internal/component"
	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/internal/wasmbin"
	"github.com/perigee-edge/perigee/runtime/abi/wasip2"
)

// rewrite returns the instrumented form of a module. Linked components are cached on disk, because linking a language
// engine takes half a second and a node may have many such components.
func (r *Runtime) rewrite(rec receipt, wasm []byte) (*wasmbin.Rewritten, error) {
	if rec.Report.ABI != ABIComponent {
		return wasmbin.Rewrite(wasm)
	}
	if linked, err := r.readLinked(rec); err == nil {
		return linked, nil
	}
	linked, err := r.engines.rewrite(wasm)
	if err == nil {
		r.storeLinked(rec, linked)
	}
	return linked, err
}

// linkedPath returns the path of a cached linked component. The file holds a checksum followed by gob data.
func (r *Runtime) linkedPath(rec receipt) string {
	return filepath.Join(r.config.Dir, moduleDir, fileName(rec.Module)+".linked")
}

// storeLinked caches a linked component without its code, which is already compiled. Failures are only logged.
func (r *Runtime) storeLinked(rec receipt, linked *wasmbin.Rewritten) {
	content := *linked
	content.Wasm = nil
	var b bytes.Buffer
	b.Write(make([]byte, len(perigee.Digest{})))
	err := gob.NewEncoder(&b).Encode(content)
	if err == nil {
		sum := digest.Sum(b.Bytes()[len(perigee.Digest{}):])
		copy(b.Bytes(), sum[:])
		err = atomicfile.Write(r.linkedPath(rec), b.Bytes())
	}
	if err != nil {
		r.config.Logger.Warn("failed to cache linked component", "digest", rec.Module, "err", err)
	}
}

// readLinked reads and verifies a cached linked component.
func (r *Runtime) readLinked(rec receipt) (*wasmbin.Rewritten, error) {
	b, err := os.ReadFile(r.linkedPath(rec))
	if err != nil {
		return nil, err
	}
	var sum perigee.Digest
	if n := copy(sum[:], b); n < len(sum) || digest.Sum(b[n:]) != sum {
		return nil, errors.New("checksum mismatch")
	}
	linked := &wasmbin.Rewritten{}
	if err := gob.NewDecoder(bytes.NewReader(b[len(sum):])).Decode(linked); err != nil {
		return nil, err
	}
	if digest.Sum(linked.Skeleton) != rec.Skeleton {
		return nil, errors.New("linked component is from a different version")
	}
	return linked, nil
}

// engines caches rewritten components without their data segments, keyed by a digest of the remaining content. Programs
// built by the same toolchain differ only in their data and share an entry. The zero value is ready to use.
type engines struct {
	mu    sync.Mutex // guards known
	known map[[sha256.Size]byte]*wasmbin.Rewritten
}

// maxEngines limits the number of cached engines. Each takes about 1 MiB.
const maxEngines = 16

// rewrite links and instruments a component. If its engine is cached, the result's Wasm field is nil.
func (e *engines) rewrite(wasm []byte) (*wasmbin.Rewritten, error) {
	core, code, err := outline(wasm)
	if err != nil {
		return nil, err
	}
	data, err := wasmbin.RewriteLinked(core)
	if err != nil {
		return nil, err
	}
	key := sha256.Sum256(append(code[:], data.Skeleton...))
	e.mu.Lock()
	known := e.known[key]
	e.mu.Unlock()
	if known != nil {
		return known.With(data), nil
	}
	if core, err = link(wasm); err != nil {
		return nil, err
	}
	whole, err := wasmbin.RewriteLinked(core)
	if err != nil {
		return nil, err
	}
	if kept := whole.With(&wasmbin.Rewritten{Module: &wasmbin.Module{}}); kept != nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		if len(e.known) >= maxEngines || e.known == nil {
			e.known = map[[sha256.Size]byte]*wasmbin.Rewritten{}
		}
		e.known[key] = kept
	}
	return whole, nil
}

// outline links a component with its function bodies replaced by traps. See component.Outline.
func outline(wasm []byte) (core []byte, code [sha256.Size]byte, err error) {
	b, code, err := component.Outline(wasm)
	if err == nil {
		core, err = link(b)
	}
	return core, code, err
}

// link converts a component to a single core module.
func link(wasm []byte) ([]byte, error) {
	linked, err := component.Link(wasm, wasip2.Provided)
	if err != nil {
		return nil, err
	}
	var misses []string
	for _, f := range linked.Missing {
		if iface, _, _ := strings.Cut(f, "#"); !wasip2.Absent(iface) {
			misses = append(misses, f)
		}
	}
	if len(misses) > 0 {
		return nil, &ErrRefused{Rule: "imports", Detail: fmt.Sprintf("the component needs %s, which this release does not provide; components may import wasi:http 0.2 and related WASI interfaces (docs/languages.md)", summarizeList(misses))}
	}
	return linked.Module, nil
}

// reuseCompiledCode admits a component by reusing the compiled code of one that differs only in its data. It returns
// false if the cache has no such component.
func (r *Runtime) reuseCompiledCode(module perigee.Digest, rep Report, linked *wasmbin.Rewritten) (receipt, bool) {
	skeleton := digest.Sum(linked.Skeleton)
	entries, _ := r.cacheEntries()
	for _, e := range entries {
		if e.receipt.Skeleton != skeleton {
			continue
		}
		rec, err := r.readReceipt(e.receipt.Module)
		if err != nil {
			continue
		}
		rep.Compiled = rec.Size
		rec.Module, rec.Report, rec.Made = module, rep, time.Now().UTC()
		return rec, r.writeReceipt(rec) == nil
	}
	return receipt{}, false
}

// startComponent runs a component's initialization functions.
func startComponent(ctx context.Context, q *request) error {
	config := q.componentConfig()
	if q.rev.source == nil {
		q.component = wasip2.NewCall(q.exchange, config)
		return q.callAll(q.component.Context(ctx), wasmbin.StartExport)
	}
	config.Input, config.Resolve = sourceArguments, nil // There is no network during startup.
	config.StartFiles = nil
	if slices.Contains(q.rev.receipt.Report.Imports, wasip2.HostCallImport) {
		// The JavaScript engine reads the list of its imports from the environment. Programs get theirs from a file.
		config.Input = "-i /app/init.js " + sourceArguments
		config.Env = map[string]string{"IMPORT_CNT": "1", "IMPORT0_NAME": "call", "IMPORT0_ARGCNT": "3"}
	}
	q.component = wasip2.NewCall(q.exchange, config)
	return q.callAll(q.component.Context(ctx), wasmbin.StartExport, component.Initialize, component.PostInitialize)
}

func keepHandles(q *request) (err error) {
	q.rev.lingers = q.component.Startup().Lingers
	if q.rev.source != nil {
		q.rev.startFiles = q.component.TakeStartFiles()
	}
	q.rev.handles, err = q.component.Handles()
	return err
}

func serveComponent(ctx context.Context, q *request, _ http.Handler) error {
	if q.component == nil {
		q.component = wasip2.NewCall(q.exchange, q.componentConfig())
	}
	return q.component.Serve(q.component.Context(ctx))
}

func (q *request) componentConfig() wasip2.Config {
	files := q.rev.files
	var modified time.Time
	if q.rev.source != nil {
		files, modified = sourceFS{files, q.rev.source.Files}, q.rev.source.Modified
	}
	return wasip2.Config{
		Env: q.rev.env, Files: files, Temp: q.instance.TakeBeside, Outbound: q.outbound, Connect: q.connect, Function: q.instance.Function, Handles: q.rev.handles,
		MemoryLimit: q.instance.MemoryLimit(), Resolve: q.rev.resolve,
		Lingers: q.lingering != nil, SkipWarmUp: q.rev.skipWarmUp,
		StartFiles: q.rev.startFiles, Modified: modified,
	}
}

// closeComponent interrupts any read of the request body and waits for the component's pending reads.
func (q *request) closeComponent() {
	if q.component == nil {
		return
	}
	q.stopReading()
	q.component.Close()
}

// stopReading interrupts a component's read of the request body.
func (q *request) stopReading() {
	if q.component.Reading() && http.NewResponseController(q.writer).SetReadDeadline(time.Unix(1, 0)) != nil {
		_ = q.exchange.Request.Body.Close()
	}
	q.component.StopReading()
}
