package wasmbin

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"strings"
)

// RewriterVersion identifies Rewrite's output for a GOARCH. It changes whenever that output does or an unsafe module is
// newly rejected, to invalidate previously compiled code. Direct jumps are the exception; see RewriteWithoutDirectJumps.
func RewriterVersion(arch string) int {
	if arch == arm64 {
		return 10
	}
	return 9
}

const arm64 = "arm64"

// Imports and exports that Rewrite adds. Guests may not use these names.
const (
	HostModule       = "perigee"
	RefillFuelImport = "refill" // (i64) -> i64: takes the negative remaining fuel and returns a new, positive amount
	GrowDepthImport  = "deeper" // (i64) -> i64: takes the negative remaining depth and returns a new, nonnegative one

	FuelGlobal  = "perigee:fuel"  // mutable i64, 0 at first
	StartExport = "perigee:start" // the original start function, which no longer runs automatically

	reservedExportPrefix = "perigee:"
)

// MemoryChunk is part of a memory's initial content.
type MemoryChunk struct {
	Offset uint32
	Bytes  []byte
}

// Rewritten is the result of Rewrite.
//
// The runtime caches it on disk in gob format, so renaming a field of Rewritten or of a type that it contains makes
// existing cache files decode with that field missing.
type Rewritten struct {
	*Module                       // describes the original module
	Wasm            []byte        // the module with metering added
	Skeleton        []byte        // Wasm with each function body replaced by a trap, plus Wasm's digest; enough to load already compiled code
	Image           []MemoryChunk // active data segments in order; they may overlap, and they alias the input
	State           []string      // export names of the mutable numeric globals, with the depth counter but not FuelGlobal
	Initial         []uint64      // initial values of State, if omitted from Wasm (see RewriteLinked)
	OpaqueGlobals   bool          // the module has mutable non-numeric globals, which the host cannot restore
	MutatesTables   bool          // the module contains instructions that change tables
	DropsSegments   bool          // the module contains data.drop or elem.drop
	passiveSegments bool          // the code refers to data segments, so the data section must stay

	foldedGlobals map[string]uint64 // values of the mutable globals that became constants of the code; see foldGlobals
}

// Restorable reports whether memory and State are all that an instance of the module can change.
func (r *Rewritten) Restorable() bool {
	return !r.OpaqueGlobals && !r.MutatesTables && !r.DropsSegments
}

// WithoutData returns r without Wasm, data and initial values, as the receiver of WithDataFrom. It returns nil if the
// code refers to data segments, which makes the data part of the module.
func (r *Rewritten) WithoutData() *Rewritten {
	if r.passiveSegments {
		return nil
	}
	out, m := *r, *r.Module
	out.Module, out.Wasm, out.Image, out.Initial = &m, nil, nil, nil
	return &out
}

// WithDataFrom combines r's code with an outline's data, initial globals and initial memory size, giving the same result
// as RewriteLinked but without Wasm. It returns nil if the code depends on them: it refers to data segments, or has
// another value for a folded global.
func (r *Rewritten) WithDataFrom(outline *Rewritten) *Rewritten {
	out := r.WithoutData()
	if out == nil {
		return nil
	}
	out.Memory, out.Data, out.Image = outline.Memory, outline.Data, outline.Image
	for i, name := range outline.State {
		if value, folded := r.foldedGlobals[name]; !folded {
			out.Initial = append(out.Initial, outline.Initial[i])
		} else if value != outline.Initial[i] {
			return nil
		}
	}
	return out
}

// Rewrite checks a module and makes it meter itself:
//
//   - Fuel. Each instruction costs one unit (cost.go), and the total is exact for every path that does not trap.
//     Charges are placed at function entry, at each loop iteration and where paths of different cost diverge
//     (charge.go). A function with loops accumulates them in a local, and deducts that from FuelGlobal on return and
//     every thousand units. Other functions deduct directly. Bulk operations are charged in advance by length, one MiB
//     at a time for memory. RefillFuelImport is called if the fuel is negative at function entry or after a loop's deduction;
//     small functions without loops or calls leave this check to their callers. A guest can therefore overrun its fuel
//     by at most about a thousand units per active call, plus one function body.
//   - Depth. A function that calls others subtracts its frame size from a counter while it runs, and calls GrowDepthImport when
//     the counter is exhausted. A trap leaves the counter unbalanced, so it is the last entry of State.
//   - Image. Active data segments move to Image. They are replaced by empty passive segments, which is how memory.init
//     sees them after instantiation, or removed if no instruction refers to a segment.
//   - Bounds checks. Accesses to several fields of one object share a check (bounds.go).
//   - Jumps. Go's calls and forward jumps bypass the br_table at the start of each function (dispatch.go).
//   - Addresses. Constants of 2 GiB and more are hidden from the compiler, which would sign-extend them (address.go).
//   - State. Mutable globals are exported under private names.
//
// The start function is exported as StartExport, and custom sections are removed. Results and traps are unchanged,
// except when a budget is exhausted. Operand types are left for the compiler to validate.
func Rewrite(b []byte) (*Rewritten, error) { return RewriteForArch(runtime.GOARCH, b) }

// RewriteWithoutDirectJumps returns what Rewrite did in release 0.7, whose compiled code thus stays usable. The next
// RewriterVersion makes it unnecessary, and can give direct jumps to linked modules too.
func RewriteWithoutDirectJumps(b []byte) (*Rewritten, error) {
	return rewrite(runtime.GOARCH, b, previouslyCompiledModule)
}

// RewriteLinked is like Rewrite for a module linked from a component. Toolchains embed a pre-initialized language
// engine in each program, so programs differ only in data, global values and initial memory size. RewriteLinked omits
// all three: memory starts at one page and the global values go to Initial. All programs for one engine thus yield the
// same module, which is compiled once. The exception is a module with many globals: those that it never sets become
// constants of its code (fold.go), so only programs that agree on their values yield the same module.
func RewriteLinked(b []byte) (*Rewritten, error) { return rewrite(runtime.GOARCH, b, linkedModule) }

// RewriteOutline is like RewriteLinked for a module whose function bodies have been removed, as the argument of
// WithDataFrom. It folds no globals, because only the bodies show which are constant.
func RewriteOutline(b []byte) (*Rewritten, error) { return rewrite(runtime.GOARCH, b, linkedOutline) }

// RewriteForArch is like Rewrite for the given GOARCH. It works around engine bugs: on arm64 it expands remainders, and
// elsewhere it hides high constants.
func RewriteForArch(arch string, b []byte) (*Rewritten, error) { return rewrite(arch, b, plainModule) }

// inputKind says where the input of rewrite comes from.
type inputKind int

const (
	plainModule inputKind = iota
	previouslyCompiledModule
	linkedModule
	linkedOutline
)

func rewrite(arch string, b []byte, kind inputKind) (out *Rewritten, err error) {
	defer func() {
		switch e := recover().(type) {
		case nil:
		case *Error: // raised by reader.fail
			out, err = nil, e
		default:
			panic(e)
		}
	}()
	if Sniff(b) != Core {
		_, err := Check(b) // Check's error says which format the file has instead
		return nil, err
	}
	w := newRewriter(b)
	if kind == linkedModule && w.hasManyMutableGlobals() {
		module, folded := w.foldGlobals()
		w = newRewriter(module)
		w.result.foldedGlobals = folded
	}
	w.expandRemainders, w.hideConstants = arch == arm64, arch != arm64
	w.isLinkedComponent = kind == linkedModule || kind == linkedOutline
	w.directJumps = kind == plainModule
	w.writeModule()
	return &w.result, nil
}

// rewriter is the state of one Rewrite. Its reader goes over the input again, section by section.
type rewriter struct {
	moduleChecker
	result        Rewritten
	sectionBounds [SectionTag + 1][2]int // start and end offsets of each section's content, or 0, 0 if it is absent

	// Indices of the added functions, globals and types.
	refillFunc, growDepthFunc, flushFuelFunc, chargeBulkFunc, entryCheckFunc uint32
	fuelGlobal, depthGlobal                                                  uint32
	addedTypes                                                               []FuncType
	addedTypeIndexBySig                                                      map[string]uint32       // indices of the added types, by signature
	chunkedBulkOps                                                           []bulkMemoryOp          // operations with a helper function, numbered after entryCheckFunc
	chunkedHelperByOp                                                        map[bulkMemoryOp]uint32 // helper function index per operation
	largeSegmentSizes                                                        map[uint32]uint32       // bytes of the passive segments longer than a chunk
	expandRemainders                                                         bool                    // remainders are computed by divisions
	hideConstants                                                            bool                    // see hideHighConstants
	directJumps                                                              bool                    // see dispatchLoop
	isLinkedComponent                                                        bool                    // omit initial data and global values; see RewriteLinked

	// Scratch buffers for the current function.
	rewritePoints   []rewritePoint
	openBlocks      []openBlock
	prepaymentStack []blockPrepayments
	boundsChecks    boundsCheckMerger
}

// newRewriter checks a module and returns a rewriter for it.
func newRewriter(b []byte) *rewriter {
	c := moduleChecker{Reader: Reader{Data: b, Pos: 8, End: len(b)}}
	c.checkSections()
	w := &rewriter{
		moduleChecker:       c,
		addedTypeIndexBySig: map[string]uint32{},
		chunkedHelperByOp:   map[bulkMemoryOp]uint32{},
		largeSegmentSizes:   map[uint32]uint32{},
	}
	w.result = Rewritten{Module: &w.out}
	w.locateSections()
	w.assignAddedIndices()
	w.findLargeSegments()
	return w
}

// locateSections records the offsets of the module's sections.
func (w *rewriter) locateSections() {
	for w.Pos, w.End = 8, len(w.Data); w.Pos < len(w.Data); {
		id := w.Byte()
		size := int(w.U32())
		if id != SectionCustom {
			w.sectionBounds[id] = [2]int{w.Pos, w.Pos + size}
		}
		w.Pos += size
	}
}

// seekSection moves the reader to a section and returns the section's item count, or 0 if the section is absent.
func (w *rewriter) seekSection(id int) uint32 {
	w.Pos, w.End = w.sectionBounds[id][0], w.sectionBounds[id][1]
	if w.Pos == w.End {
		return 0
	}
	return w.U32()
}

// assignAddedIndices assigns indices to the added functions and globals.
func (w *rewriter) assignAddedIndices() {
	imported, defined := uint32(w.importedFuncCount), uint32(w.out.Functions)
	w.refillFunc, w.growDepthFunc = imported, imported+1
	w.flushFuelFunc, w.chargeBulkFunc, w.entryCheckFunc = imported+2+defined, imported+3+defined, imported+4+defined
	if w.out.Start {
		at := w.sectionBounds[SectionStart][0]
		if t := w.types[w.funcTypeIndices[w.seekSection(SectionStart)]]; len(t.Params)+len(t.Results) > 0 {
			w.fail(at, "start", "the start function has type %s; want () -> ()", t)
		}
	}
	w.fuelGlobal, w.depthGlobal = uint32(len(w.globalIsMutable)), uint32(len(w.globalIsMutable))+1
	for _, e := range w.out.Exports {
		if strings.HasPrefix(e.Name, reservedExportPrefix) {
			w.fail(w.sectionBounds[SectionExport][0], "export", "the name %q begins with %q, which is reserved for the gateway", e.Name, reservedExportPrefix)
		}
	}
}

// remapFuncIndex returns a function's new index. The two added imports shift all defined functions.
func (w *rewriter) remapFuncIndex(i uint32) uint32 {
	if i < w.refillFunc {
		return i
	}
	return i + 2
}

// addedTypeIndex returns the index of a function type that the rewriter needs, adding the type on first use.
func (w *rewriter) addedTypeIndex(t FuncType) uint32 {
	key := t.String()
	i, ok := w.addedTypeIndexBySig[key]
	if !ok {
		i = uint32(len(w.types) + len(w.addedTypes))
		w.addedTypes = append(w.addedTypes, t)
		w.addedTypeIndexBySig[key] = i
	}
	return i
}

// writeModule builds the instrumented module. The code is rewritten first, because it determines which types and
// segments are needed.
func (w *rewriter) writeModule() {
	refill := w.addedTypeIndex(FuncType{[]ValueType{I64}, []ValueType{I64}})
	none := w.addedTypeIndex(FuncType{})
	helpers := []uint32{w.addedTypeIndex(FuncType{Params: []ValueType{I64}}), w.addedTypeIndex(FuncType{Params: []ValueType{I32}}), none} // flushFuelFunc, chargeBulkFunc, entryCheckFunc
	code := w.rewriteCodeSection()
	for range w.chunkedBulkOps {
		helpers = append(helpers, w.addedTypeIndex(FuncType{Params: []ValueType{I32, I32, I32}}))
	}
	data := w.extractDataSegments()

	out := Encoder(append(make([]byte, 0, len(w.Data)+len(code)/4), w.Data[:8]...))
	out.appendSection(SectionType, w.rewriteTypeSection())
	out.appendSection(SectionImport, w.rewriteImportSection(refill))
	out.appendSection(SectionFunction, w.extendSection(SectionFunction, uint32(len(helpers)), func(e *Encoder) {
		for _, t := range helpers {
			e.U32(t)
		}
	}))
	out.appendSection(SectionTable, w.rawSection(SectionTable))
	out.appendSection(SectionMemory, w.rewriteMemorySection())
	out.appendSection(SectionGlobal, w.rewriteGlobalSection())
	out.appendSection(SectionExport, w.rewriteExportSection())
	out.appendSection(SectionElement, w.rewriteElementSection())
	if w.result.passiveSegments {
		var count Encoder
		count.U32(uint32(w.out.Data))
		out.appendSection(SectionDataCount, count)
	}
	var functions Encoder
	functions.U32(uint32(w.out.Functions + len(helpers)))
	skeleton := slices.Clone(out)
	out.appendSection(SectionCode, append(slices.Clone(functions), code...))
	for range w.out.Functions + len(helpers) {
		functions = append(functions, trapBody...)
	}
	skeleton.appendSection(SectionCode, functions)
	for _, o := range []*Encoder{&out, &skeleton} {
		if w.result.passiveSegments {
			o.appendSection(SectionData, data)
		}
	}
	w.result.Wasm = out
	fullDigest := sha256.Sum256(out)
	var digest Encoder
	digest.AppendName("perigee:whole")
	skeleton.appendSection(SectionCustom, append(digest, fullDigest[:]...))
	w.result.Skeleton = skeleton
}

// trapBody is a length-prefixed function body that has no locals and only traps.
var trapBody = []byte{3, 0, 0x00, 0x0b}

// rawSection returns a section's original content.
func (w *rewriter) rawSection(id int) Encoder {
	return w.Data[w.sectionBounds[id][0]:w.sectionBounds[id][1]]
}

// rewriteMemorySection returns the memory section. A linked module's initial size is reduced to one page.
func (w *rewriter) rewriteMemorySection() Encoder {
	if !w.isLinkedComponent || w.out.Memory == nil || w.out.Memory.Min == 0 {
		return w.rawSection(SectionMemory)
	}
	if !w.out.Memory.HasMax {
		return Encoder{1, 0, 1}
	}
	e := Encoder{1, 1, 1}
	e.U32(w.out.Memory.Max)
	return e
}

// extendSection returns a section with n more items at its end, which add writes.
func (w *rewriter) extendSection(id int, n uint32, add func(e *Encoder)) Encoder {
	count := w.seekSection(id)
	var e Encoder
	e.U32(count + n)
	e = append(e, w.Data[w.Pos:w.End]...)
	add(&e)
	return e
}

func (w *rewriter) rewriteTypeSection() Encoder {
	return w.extendSection(SectionType, uint32(len(w.addedTypes)), func(e *Encoder) {
		for _, t := range w.addedTypes {
			*e = append(*e, 0x60)
			for _, list := range [][]ValueType{t.Params, t.Results} {
				e.U32(uint32(len(list)))
				for _, v := range list {
					*e = append(*e, byte(v))
				}
			}
		}
	})
}

func (w *rewriter) rewriteImportSection(refill uint32) Encoder {
	return w.extendSection(SectionImport, 2, func(e *Encoder) {
		e.AppendName(HostModule)
		e.AppendName(RefillFuelImport)
		*e = append(*e, byte(Func))
		e.U32(refill)
		e.AppendName(HostModule)
		e.AppendName(GrowDepthImport)
		*e = append(*e, byte(Func))
		e.U32(refill)
	})
}

// rewriteGlobalSection returns the new global section and records the mutable globals in State.
func (w *rewriter) rewriteGlobalSection() Encoder {
	count := w.seekSection(SectionGlobal)
	var e Encoder
	e.U32(count + 2)
	for i := range count {
		t := w.readValueType()
		mutable := w.Byte()
		e = append(e, byte(t), mutable)
		number := t == I32 || t == I64 || t == F32 || t == F64
		if w.isLinkedComponent && mutable == 1 && number {
			w.result.Initial = append(w.result.Initial, w.extractInitialValue(&e))
		} else {
			w.copyConstExpr(&e)
		}
		switch {
		case mutable == 0:
		case number:
			w.result.State = append(w.result.State, stateName(uint32(len(w.globalIsMutable))-count+i))
		default:
			w.result.OpaqueGlobals = true
		}
	}
	w.result.State = append(w.result.State, stateName(w.depthGlobal))
	if w.isLinkedComponent {
		w.result.Initial = append(w.result.Initial, DepthIncrement)
	}
	for _, first := range []int64{0, DepthIncrement} {
		e = append(e, byte(I64), 1)
		e.appendConst(opI64Const, first)
		e = append(e, opEnd)
	}
	return e
}

// extractInitialValue replaces a numeric constant expression with zero and returns its original value.
func (w *rewriter) extractInitialValue(e *Encoder) (v uint64) {
	at := w.Pos
	op := w.Byte()
	*e = append(*e, op)
	switch op {
	case opI32Const:
		v = uint64(uint32(w.readSignedLEB(32)))
		*e = append(*e, 0)
	case opI64Const:
		v = uint64(w.readSignedLEB(64))
		*e = append(*e, 0)
	case opF32Const:
		v = uint64(binary.LittleEndian.Uint32(w.Bytes(4)))
		*e = append(*e, 0, 0, 0, 0)
	case opF64Const:
		v = binary.LittleEndian.Uint64(w.Bytes(8))
		*e = append(*e, 0, 0, 0, 0, 0, 0, 0, 0)
	default:
		w.fail(at, "const-expr", "a global of the linked component is initialized by instruction 0x%02x; want a numeric constant", op)
	}
	*e = append(*e, w.Byte()) // the end opcode
	return v
}

// copyConstExpr copies a constant expression.
func (w *rewriter) copyConstExpr(e *Encoder) {
	if w.Data[w.Pos] == 0xd2 { // ref.func
		w.Pos++
		*e = append(*e, 0xd2)
		e.U32(w.remapFuncIndex(w.U32()))
		*e = append(*e, w.Byte())
		return
	}
	at := w.Pos
	w.checkConstExpr()
	*e = append(*e, w.Data[at:w.Pos]...)
}

func (w *rewriter) rewriteExportSection() Encoder {
	count := w.seekSection(SectionExport)
	more := uint32(len(w.result.State)) + 1
	if w.out.Start {
		more++
	}
	var e Encoder
	e.U32(count + more)
	for range count {
		e.AppendName(w.readName())
		kind, i := Kind(w.Byte()), w.U32()
		if kind == Func {
			i = w.remapFuncIndex(i)
		}
		e.appendExportDesc(kind, i)
	}
	for _, name := range w.result.State {
		var i uint32
		_, _ = fmt.Sscanf(name, reservedExportPrefix+"g%d", &i)
		e.AppendName(name)
		e.appendExportDesc(Global, i)
	}
	e.AppendName(FuelGlobal)
	e.appendExportDesc(Global, w.fuelGlobal)
	if w.out.Start {
		start := w.seekSection(SectionStart) // the start section holds a function index instead of a count
		e.AppendName(StartExport)
		e.appendExportDesc(Func, w.remapFuncIndex(start))
	}
	return e
}

func (w *rewriter) rewriteElementSection() Encoder {
	count := w.seekSection(SectionElement)
	if count == 0 {
		return nil
	}
	var e Encoder
	e.U32(count)
	for range count {
		flags := w.U32()
		e.U32(flags)
		if flags&1 == 0 {
			if flags&2 != 0 {
				e.U32(w.U32())
			}
			w.copyConstExpr(&e)
		}
		if flags&3 != 0 {
			e = append(e, w.Byte())
		}
		n := w.U32()
		e.U32(n)
		for range n {
			if flags&4 != 0 {
				w.copyConstExpr(&e)
			} else {
				e.U32(w.remapFuncIndex(w.U32()))
			}
		}
	}
	return e
}
