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

// rewrite returns a module as it runs. What a component is linked into is kept, since that takes half a second for
// the engine of a language, and a node may have many of them.
func (r *Runtime) rewrite(rec receipt, wasm []byte) (*wasmbin.Rewritten, error) {
	if rec.Report.ABI != ABIComponent {
		return wasmbin.Rewrite(wasm)
	}
	if linked, err := r.keptLinked(rec); err == nil {
		return linked, nil
	}
	linked, err := r.engines.rewrite(wasm)
	if err == nil {
		r.keepLinked(rec, linked)
	}
	return linked, err
}

// linkedName is where that is kept: a digest, and what it is of.
func (r *Runtime) linkedName(rec receipt) string {
	return filepath.Join(r.config.Dir, moduleDir, fileName(rec.Module)+".linked")
}

// keepLinked stores what a component runs as, without its code, which is compiled. It is an improvement only.
func (r *Runtime) keepLinked(rec receipt, linked *wasmbin.Rewritten) {
	content := *linked
	content.Wasm = nil
	var b bytes.Buffer
	b.Write(make([]byte, len(perigee.Digest{})))
	err := gob.NewEncoder(&b).Encode(content)
	if err == nil {
		sum := digest.Sum(b.Bytes()[len(perigee.Digest{}):])
		copy(b.Bytes(), sum[:])
		err = atomicfile.Write(r.linkedName(rec), b.Bytes())
	}
	if err != nil {
		r.config.Logger.Warn("a component will be linked again", "digest", rec.Module, "err", err)
	}
}

// keptLinked reads it again.
func (r *Runtime) keptLinked(rec receipt) (*wasmbin.Rewritten, error) {
	b, err := os.ReadFile(r.linkedName(rec))
	if err != nil {
		return nil, err
	}
	var sum perigee.Digest
	if n := copy(sum[:], b); n < len(sum) || digest.Sum(b[n:]) != sum {
		return nil, errors.New("it changed on the disk")
	}
	linked := &wasmbin.Rewritten{}
	if err := gob.NewDecoder(bytes.NewReader(b[len(sum):])).Decode(linked); err != nil {
		return nil, err
	}
	if digest.Sum(linked.Skeleton) != rec.Skeleton {
		return nil, errors.New("it is of another version")
	}
	return linked, nil
}

// engines has what components were rewritten into, without their data, for others that differ in that alone: programs of
// one toolchain. Its key is a digest of all the rest. The zero value is empty.
type engines struct {
	mu    sync.Mutex // guards known
	known map[[sha256.Size]byte]*wasmbin.Rewritten
}

// maxEngines bounds them. One takes about a MiB.
const maxEngines = 16

// rewrite returns a component as it runs: as one module, without Wasm if its engine is known.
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

// outline links a component whose functions all trap: see component.Outline.
func outline(wasm []byte) (core []byte, code [sha256.Size]byte, err error) {
	b, code, err := component.Outline(wasm)
	if err == nil {
		core, err = link(b)
	}
	return core, code, err
}

// link makes one core module of a component.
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
		return nil, &ErrRefused{Rule: "imports", Detail: fmt.Sprintf("the component needs %s, which this release does not provide; components may import wasi:http 0.2 and what belongs to it (docs/languages.md)", some(misses))}
	}
	return linked.Module, nil
}

// adopt admits a component whose engine was compiled for another: two programs of one toolchain differ in their data
// alone. It returns false if there is none.
func (r *Runtime) adopt(module perigee.Digest, rep Report, linked *wasmbin.Rewritten) (receipt, bool) {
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

// startComponent runs what comes before the first request of a component.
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
		files, modified = withSource{files, q.rev.source.Files}, q.rev.source.Modified
	}
	return wasip2.Config{
		Env: q.rev.env, Files: files, Temp: q.instance.TakeBeside, Outbound: q.outbound, Connect: q.connect, Function: q.instance.Function, Handles: q.rev.handles,
		MemoryLimit: q.instance.MemoryLimit(), Resolve: q.rev.resolve,
		Lingers: q.lingering != nil, SkipWarmUp: q.rev.skipWarmUp,
		StartFiles: q.rev.startFiles, Modified: modified,
	}
}

// closeComponent waits for what a component has begun to read. A client that still sends is not waited for.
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
