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
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// instrumentModule returns the instrumented form of a module. Linked components are cached on disk, because linking a
// language engine takes half a second and a node may have many such components.
func (r *Runtime) instrumentModule(rec compileRecord, wasm []byte) (*wasmbin.Rewritten, error) {
	if rec.Report.ABI != ABIComponent {
		return rec.rewriteCoreModule(wasm)
	}
	if linked, err := r.readLinkedComponent(rec); err == nil {
		return linked, nil
	}
	linked, err := r.languageEngines.rewrite(wasm)
	if err == nil {
		r.storeLinkedComponent(rec, linked)
	}
	return linked, err
}

// linkedComponentPath returns the path of a cached linked component. The file holds a checksum followed by gob data.
func (r *Runtime) linkedComponentPath(rec compileRecord) string {
	return filepath.Join(r.config.Dir, moduleDir, digestFileName(rec.Module)+".linked")
}

// storeLinkedComponent caches a linked component without its code, which is already compiled. Failures are only logged.
func (r *Runtime) storeLinkedComponent(rec compileRecord, linked *wasmbin.Rewritten) {
	content := *linked
	content.Wasm = nil
	var b bytes.Buffer
	b.Write(make([]byte, len(perigee.Digest{})))
	err := gob.NewEncoder(&b).Encode(content)
	if err == nil {
		sum := digest.Sum(b.Bytes()[len(perigee.Digest{}):])
		copy(b.Bytes(), sum[:])
		err = osfile.WriteAtomic(r.linkedComponentPath(rec), b.Bytes())
	}
	if err != nil {
		r.config.Logger.Warn("failed to cache linked component", "digest", rec.Module, "err", err)
	}
}

// readLinkedComponent reads and verifies a cached linked component.
func (r *Runtime) readLinkedComponent(rec compileRecord) (*wasmbin.Rewritten, error) {
	b, err := os.ReadFile(r.linkedComponentPath(rec))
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
		return nil, errors.New("the cached linked component was written by a different version of Perigee")
	}
	return linked, nil
}

// languageEngineCache caches rewritten components without their data segments, keyed by a digest of the remaining content.
// Programs built by the same toolchain differ only in their data and share an entry. The zero value is ready to use.
type languageEngineCache struct {
	mu       sync.Mutex // guards byDigest
	byDigest map[[sha256.Size]byte]*wasmbin.Rewritten
}

// maxCachedEngines limits the number of cached engines. Each takes about 1 MiB.
const maxCachedEngines = 16

// rewrite links and instruments a component. If its engine is cached, the result's Wasm field is nil.
func (e *languageEngineCache) rewrite(wasm []byte) (*wasmbin.Rewritten, error) {
	core, code, err := linkWithoutCode(wasm)
	if err != nil {
		return nil, err
	}
	data, err := wasmbin.RewriteOutline(core)
	if err != nil {
		return nil, err
	}
	key := sha256.Sum256(append(code[:], data.Skeleton...))
	e.mu.Lock()
	known := e.byDigest[key]
	e.mu.Unlock()
	if known != nil {
		if linked := known.WithDataFrom(data); linked != nil {
			return linked, nil
		}
	}
	full, err := linkAndRewrite(wasm)
	if err != nil {
		return nil, err
	}
	if kept := full.WithoutData(); kept != nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		if len(e.byDigest) >= maxCachedEngines || e.byDigest == nil {
			e.byDigest = map[[sha256.Size]byte]*wasmbin.Rewritten{}
		}
		e.byDigest[key] = kept
	}
	return full, nil
}

// linkAndRewrite links and instruments a whole component.
func linkAndRewrite(wasm []byte) (*wasmbin.Rewritten, error) {
	core, err := linkComponent(wasm)
	if err != nil {
		return nil, err
	}
	return wasmbin.RewriteLinked(core)
}

// linkWithoutCode links a component with its function bodies replaced by traps. See component.Outline.
func linkWithoutCode(wasm []byte) (core []byte, code [sha256.Size]byte, err error) {
	b, code, err := component.Outline(wasm)
	if err == nil {
		core, err = linkComponent(b)
	}
	return core, code, err
}

// linkComponent converts a component to a single core module.
func linkComponent(wasm []byte) ([]byte, error) {
	linked, err := component.Link(wasm, wasihttp.Provided)
	if err != nil {
		return nil, err
	}
	var missing []string
	for _, f := range linked.MissingImports {
		if iface, _, _ := strings.Cut(f, "#"); !wasihttp.Absent(iface) {
			missing = append(missing, f)
		}
	}
	if len(missing) > 0 {
		return nil, &ErrRefused{Rule: "imports", Detail: fmt.Sprintf("the component needs %s, which this release does not provide; components may import wasi:http 0.2 or 0.3 and related WASI interfaces (docs/write/languages.md)", strings.Join(missing, "; "))}
	}
	return linked.Module, nil
}

// absentImportWarnings names the missing interfaces that linkComponent tolerates although the guest could call them.
func absentImportWarnings(wasm []byte) []string {
	var absent []string
	for _, f := range component.Imports(wasm) {
		iface, name, _ := strings.Cut(f, "#")
		needsUDPSocket := strings.HasPrefix(iface, "wasi:sockets/")
		if !needsUDPSocket && !wasihttp.Provided(iface, name) {
			absent = append(absent, iface)
		}
	}
	if absent == nil {
		return nil
	}
	return []string{"the component imports " + strings.Join(slices.Compact(absent), ", ") + ", which this release does not provide: a request that calls them fails"}
}

// reuseCompiledCode avoids compiling a component by reusing the compiled code of one that differs only in its data. It
// returns false if the cache has no such component.
func (r *Runtime) reuseCompiledCode(module perigee.Digest, rep Report, linked *wasmbin.Rewritten) (compileRecord, bool) {
	r.moduleBundles.mu.Lock()
	defer r.moduleBundles.mu.Unlock()

	skeleton := digest.Sum(linked.Skeleton)
	entries, _ := r.cacheEntries()
	for _, e := range entries {
		if e.compileRecord.Skeleton != skeleton {
			continue
		}
		rec, err := r.readVerifiedCompileRecord(e.compileRecord.Module)
		if err != nil {
			continue
		}
		rep.Compiled = rec.Size
		rec.Module, rec.Report, rec.CreatedAt = module, rep, time.Now().UTC()
		return rec, r.writeCompileRecord(rec) == nil
	}
	return compileRecord{}, false
}

// isStandaloneComponent reports whether the guest is a component other than one of Perigee's engines.
func (rev *revision) isStandaloneComponent() bool {
	return rev.compileRecord.Report.ABI == ABIComponent && rev.program == nil
}

// startComponent runs a component's initialization functions.
func startComponent(ctx context.Context, q *invocation) error {
	config := q.componentConfig()
	if q.rev.program == nil {
		q.component = wasihttp.NewCall(q.exchange, config)
		return q.callExports(q.component.Context(ctx), wasmbin.StartExport)
	}
	config.Input, config.Resolve = engineArguments, nil // There is no network during startup.
	if q.startsOneInstance {                            // The optional work only pays in an image.
		config.SkipWarmUp, config.DiscardedPreload = true, skipAllPreloading
	}
	if q.rev.runsJavaScript {
		guestHeap(q.memory()).addFileFinalizer()

		// The JavaScript engine reads the list of its imports from the environment. Programs get theirs from a file.
		config.Input = "-i /app/init.js " + engineArguments
		config.Env = map[string]string{"IMPORT_CNT": "1", "IMPORT0_NAME": "call", "IMPORT0_ARGCNT": "3"}
	}
	q.component = wasihttp.NewCall(q.exchange, config)
	ctx = q.component.Context(ctx)
	err := q.callExports(ctx, wasmbin.StartExport, component.InitializeExport, component.PostInitializeExport)
	switch startup := q.component.Startup(); {
	case err != nil:
		return err
	case config.Shared && !startup.Resumable:
		return &ErrRefused{Rule: "isolation", Detail: `the program cannot serve several requests: deploy it with this release's perigee command and engine, or set isolation = "request"`}
	case startup.NeedsPriming:
		q.exchange.Request.Host = "localhost"
		return q.component.Prime(ctx)
	}
	return nil
}

func saveComponentState(q *invocation) (err error) {
	q.rev.hasBackgroundWork.Store(q.rev.isStandaloneComponent() || q.component.Startup().Lingers)
	q.rev.utf8Headers = q.component.Startup().UTF8Headers
	q.rev.survivesDisconnect = q.rev.isStandaloneComponent() || q.component.Startup().OutlivesClient
	q.rev.watchesClient = q.component.Startup().WatchesClient
	q.rev.advisor.applies = q.component.Startup().TakesWarmPaths && !q.instance.Shared() && !q.rev.single
	q.rev.takesEvents = q.component.Startup().TakesEvents
	q.rev.runsCommand = q.component.Startup().RunsCommand
	q.rev.primed = q.component.Startup().NeedsPriming
	if q.rev.program != nil {
		q.rev.startup.files = q.component.TakeStartFiles()
	}
	q.rev.startup.handles, err = q.component.Handles()
	return err
}

func serveComponent(ctx context.Context, q *invocation, _ http.Handler) error {
	if q.instance.Shared() {
		ctx = q.resumeProgram(ctx)
		return q.component.Serve(ctx)
	}
	if q.component == nil {
		q.component = wasihttp.NewCall(q.exchange, q.componentConfig())
	}
	return q.component.Serve(q.component.Context(ctx))
}

func (q *invocation) componentConfig() wasihttp.Config {
	files := q.rev.files
	var modified time.Time
	if q.rev.program != nil {
		files, modified = sourceFS{files, q.rev.program.Files}, q.rev.program.Modified
	}
	var object *mailbox.Object
	if s := q.resident; s != nil && s.object != nil {
		object = s.object.Object
	}
	var onClockRead func()
	var isCollectionDue func() bool
	if q.rev.runsJavaScript {
		onClockRead = q.paceCollections
		isCollectionDue = q.collectIfDue
	} else if q.resident != nil {
		isCollectionDue = q.isCollectionDue
	}
	return wasihttp.Config{
		Env:              q.rev.env,
		Files:            files,
		Temp:             q.instance.TakeBeside,
		Outbound:         q.outbound,
		Connect:          q.connect,
		Function:         q.instance.Function,
		Handles:          q.startup.handles,
		MemoryLimit:      q.instance.MemoryLimit(),
		Resolve:          q.resolver(object),
		Databases:        q.rev.databases,
		Stores:           q.rev.spec.Stores,
		DiscardedPreload: q.rev.discardedPreload,
		WarmPaths:        q.rev.spec.Warm,
		StaticFiles:      q.rev.outboundTransport,

		Lingers:     q.canLinger(),
		Standalone:  q.rev.isStandaloneComponent(),
		SkipWarmUp:  q.rev.discardedWarmUp != nil,
		Shared:      q.instance.Shared(),
		Primed:      q.rev.primed,
		UTF8Headers: q.rev.utf8Headers,
		Mailbox:     q.openMailbox,
		Object:      object,
		Single:      q.rev.single,
		Server:      q.rev.spec.Isolation == "server",
		OnOpen:      q.resident.watchHandles("sockets and compression streams", leakedAfter),
		ExtraOpen:   q.resident.extraConnections(),
		Command:     q.rev.command.args(),
		StartFiles:  q.startup.files,
		Modified:    modified,

		OnClockRead:     onClockRead,
		IsCollectionDue: isCollectionDue,
		OnLostTimers:    q.logLostTimers,
	}
}

// closeComponent interrupts any read of the request body and waits for the component's pending reads.
func (q *invocation) closeComponent() {
	if q.component == nil {
		return
	}
	q.interruptBodyRead()
	if q.shared != nil {
		q.suspendProgram()
		return
	}
	q.component.Close()
}

// interruptBodyRead interrupts a component's read of the request body.
func (q *invocation) interruptBodyRead() {
	if q.component.Reading() && http.NewResponseController(q.writer).SetReadDeadline(time.Unix(1, 0)) != nil {
		_ = q.exchange.Request.Body.Close()
	}
	q.component.StopReading()
}
