package wasmtest

import "math"

// Bomb is a family of modules that consume far more parser or compiler resources than their size suggests.
type Bomb struct {
	Kind  string
	Rule  string             // rule under which Check rejects it; "" if it reaches the compiler
	Sizes []int              // arguments to pass to Wasm
	Wasm  func(n int) []byte // builds the module with n of the offending item
}

// impossibleCounts lists counts far larger than the test files can contain.
var impossibleCounts = []int{1 << 14, 1 << 24, math.MaxUint32}

func Bombs() []Bomb {
	return []Bomb{
		{"claimed-types", "count", impossibleCounts, sectionWithFalseCount(1)},
		{"claimed-imports", "count", impossibleCounts, sectionWithFalseCount(2)},
		{"claimed-functions", "count", impossibleCounts, sectionWithFalseCount(3)},
		{"claimed-tables", "count", impossibleCounts, sectionWithFalseCount(4)},
		{"claimed-memories", "no-multi-memory", impossibleCounts, sectionWithFalseCount(5)},
		{"claimed-globals", "count", impossibleCounts, sectionWithFalseCount(6)},
		{"claimed-exports", "count", impossibleCounts, sectionWithFalseCount(7)},
		{"claimed-start", "index", impossibleCounts, sectionWithFalseCount(8)},
		{"claimed-element-segments", "count", impossibleCounts, sectionWithFalseCount(9)},
		{"claimed-bodies", "count", impossibleCounts, sectionWithFalseCount(10)},
		{"claimed-data-segments", "count", impossibleCounts, sectionWithFalseCount(11)},
		{"claimed-data-count", "max-data-segments", impossibleCounts[1:], sectionWithFalseCount(12)},
		{"claimed-parameters", "count", impossibleCounts, moduleWithFalseParamCount},
		{"claimed-results", "count", impossibleCounts, moduleWithFalseResultCount},
		{"claimed-body", "truncated", impossibleCounts, moduleWithFalseBodySize},
		{"claimed-local-groups", "count", impossibleCounts, moduleWithFalseLocalGroupCount},
		{"claimed-targets", "count", impossibleCounts, moduleWithFalseBrTableCount},
		{"claimed-elements", "count", impossibleCounts, moduleWithFalseElementCount},
		{"claimed-data", "truncated", impossibleCounts, moduleWithFalseDataSize},
		{"claimed-name", "truncated", impossibleCounts, moduleWithFalseNameLength},
		{"claimed-custom-name", "truncated", impossibleCounts, moduleWithFalseCustomNameLength},
		{"claimed-section", "truncated", impossibleCounts, moduleWithFalseSectionSize},
		{"endless-number", "leb128", []int{100, 1_000_000}, unterminatedLEB128},

		{"locals", "max-locals", []int{20_001, 200_000_000}, moduleWithLocals},
		{"local-groups", "max-locals", []int{2, 40, 20_000}, moduleWithLocalGroups},
		{"locals-of-all", "max-all-locals", []int{100, 1000, 10_000}, manyFunctionsWithLocals},
		{"blocks", "max-nesting", []int{8_001, 100_000}, nestedBlocks(0x02)},
		{"loops", "max-nesting", []int{8_001, 100_000}, nestedBlocks(0x03)},
		{"ifs", "max-nesting", []int{8_001, 80_000}, nestedIfs},
		{"targets", "max-br-table", []int{16_001, 200_000}, moduleWithBrTargets},
		{"loops-times-locals", "max-work", []int{8_001, 60_000}, manyLoopsAndLocals},
		{"ifs-times-locals", "max-work", []int{8_001, 40_000}, manyIfsAndLocals},
		{"long-body", "max-body", []int{512<<10 + 1, 8 << 20}, moduleWithLongBody},
		{"parameters", "max-params", []int{1_001, 100_000}, moduleWithParameters},
		{"results", "max-results", []int{17, 1_000}, moduleWithResults},
		{"block-parameters", "max-block-params", []int{17, 1_000}, moduleWithBlockParameters},
		{"types", "max-types", []int{10_001, 1_000_000}, manyTypes},
		{"functions", "max-functions", []int{200_001, 1_000_000}, moduleWithFunctions},
		{"tables", "max-tables", []int{5, 1_000}, moduleWithTables},
		{"table-size", "max-table-size", []int{100_001, 100_000_000, math.MaxUint32}, moduleWithTableSize},
		{"imported-table-size", "max-table-size", []int{100_001, math.MaxUint32}, moduleWithImportedTable},
		{"growing-table", "max-table-size", []int{1, 1 << 20}, moduleWithGrowingTable},
		{"pages", "max-memory", []int{65_537, math.MaxUint32}, moduleWithMemoryPages},
		{"globals", "max-globals", []int{10_001, 1_000_000}, moduleWithGlobals},
		{"imports", "max-imports", []int{2_001, 100_000}, moduleWithImports},
		{"exports", "max-exports", []int{10_001, 100_000}, moduleWithExports},
		{"elements", "max-elements", []int{200_001, 2_000_000}, moduleWithElements},
		{"element-segments", "max-element-segments", []int{10_001, 100_000}, moduleWithElementSegments},
		{"data-segments", "max-data-segments", []int{150_001, 1_000_000}, moduleWithDataSegments},
		{"long-name", "max-name", []int{2_001, 1_000_000}, moduleWithLongName},
		{"long-import", "max-name", []int{2_001, 1_000_000}, moduleWithLongImportName},
		{"work", "compile-cpu", []int{1_000, 7_900}, wrapInHandler(addLocalsLiveThroughLoops)},
		{"branches-in-a-row", "compile-cpu", []int{20_000, 120_000}, wrapInHandler(addSequentialBranches)},
		{"blocks-in-a-row", "compile-cpu", []int{20_000, 70_000}, wrapInHandler(addSequentialBlocks)},
		{"ifs-in-a-row", "compile-cpu", []int{20_000, 100_000}, wrapInHandler(addSequentialIfs)},
		{"loops-in-a-row", "compile-cpu", []int{5_000, 70_000}, wrapInHandler(addSequentialLoops)},
		{"loops-in-loops", "compile-cpu", []int{300, 2_000}, wrapInHandler(addNestedLoops)},
		{"locals-through-branches", "compile-cpu", []int{10_000, 19_900}, wrapInHandler(addLocalsLiveThroughBranches)},
		{"functions-times-types", "compile-cpu", []int{150_000}, manyFunctionsAndTypes},

		{"most-locals", "", []int{19_900}, wrapInHandler(addLiveLocals)},
		{"most-blocks", "", []int{1_000, 7_900}, wrapInHandler(addNestedBlocks)},
		{"most-targets", "", []int{1_000, 15_900}, wrapInHandler(addBrTableTargets)},
		{"most-joins", "", []int{1_000, 7_900}, wrapInHandler(addMergePoints)},
		{"arithmetic", "", []int{10_000, 74_000}, wrapInHandler(addArithmeticOps)},
		{"operands", "", []int{10_000, 170_000}, wrapInHandler(addDeepOperandStack)},
		{"calls", "", []int{10_000, 250_000}, wrapInHandler(addCalls)},
		{"divisions", "", []int{10_000, 80_000}, wrapInHandler(addDivisions)},
		{"loads", "", []int{10_000, 80_000}, wrapInHandler(addMemoryLoads)},
		{"copies", "", []int{10_000, 40_000}, wrapInHandler(addMemoryCopies)},
		{"vectors", "", []int{10_000, 60_000}, wrapInHandler(addVectorOps)},
		{"many-functions", "", []int{10_000, 190_000}, manyFunctions},
		{"many-long-bodies", "", []int{2, 16}, manyLongBodies},
		{"many-signatures", "", []int{9_000}, manySignatures},
		{"wide-calls", "", []int{10, 200}, callsWithManyArguments},
		{"many-segments", "", []int{140_000}, manySegments},
		{"large-tables", "", []int{4}, moduleWithLargeTables},
		{"whole-memory", "", []int{65_536}, moduleWithFixedMemory},
	}
}

// sectionWithFalseCount builds a module with one section that declares n items but contains none.
func sectionWithFalseCount(section int) func(n int) []byte {
	return func(n int) []byte { return Cat(Preamble, Section(section, ULEB128(uint64(n)))) }
}

func moduleWithFalseParamCount(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, ULEB128(uint64(n))))
}

func moduleWithFalseResultCount(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, 0, ULEB128(uint64(n))))
}

// sectionsBeforeCode returns the sections before the code section for a module with n functions.
func sectionsBeforeCode(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, 0, 0), Section(3, ULEB128(uint64(n)), Repeat(n, 0)), Section(4, 1, 0x70, 0, 1), Section(5, 1, 0, 1))
}

func moduleWithFalseBodySize(n int) []byte {
	return Cat(sectionsBeforeCode(1), Section(10, 1, ULEB128(uint64(n)), 0x0b))
}

func moduleWithFalseLocalGroupCount(n int) []byte {
	code := Cat(ULEB128(uint64(n)), 0x0b)
	return Cat(sectionsBeforeCode(1), Section(10, 1, ULEB128(uint64(len(code))), code))
}

// ModuleWithBodies is a module with copies of one function.
func ModuleWithBodies(copies int, locals []byte, code ...any) []byte {
	b := Cat(locals, Cat(code...), 0x0b)
	return Cat(sectionsBeforeCode(copies), Section(10, ULEB128(uint64(copies)), Repeat(copies, ULEB128(uint64(len(b))), b)))
}

var noLocals = []byte{0}

func moduleWithFalseBrTableCount(n int) []byte {
	return ModuleWithBodies(1, noLocals, Const(0), 0x0e, ULEB128(uint64(n)), 0)
}

func moduleWithFalseElementCount(n int) []byte {
	return Cat(sectionsBeforeCode(1), Section(9, 1, 1, 0, ULEB128(uint64(n))))
}

func moduleWithFalseDataSize(n int) []byte {
	return Cat(Preamble, Section(5, 1, 0, 1), Section(11, 1, 1, ULEB128(uint64(n))))
}

func moduleWithFalseNameLength(n int) []byte {
	return Cat(Preamble, Section(5, 1, 0, 1), Section(7, 1, ULEB128(uint64(n)), "ab"))
}

func moduleWithFalseCustomNameLength(n int) []byte {
	return Cat(Preamble, Section(0, ULEB128(uint64(n)), "name"))
}

func moduleWithFalseSectionSize(n int) []byte { return Cat(Preamble, 1, ULEB128(uint64(n))) }

func unterminatedLEB128(n int) []byte { return Cat(Preamble, 1, Repeat(n, 0x80)) }

func moduleWithLocals(n int) []byte { return ModuleWithBodies(1, Cat(1, ULEB128(uint64(n)), 0x7f)) }

func moduleWithLocalGroups(n int) []byte {
	return ModuleWithBodies(1, Cat(ULEB128(uint64(n)), Repeat(n, ULEB128(math.MaxUint32), 0x7f)))
}

func manyFunctionsWithLocals(n int) []byte {
	return ModuleWithBodies(n, Cat(1, ULEB128(uint64(10_000)), 0x7f))
}

func nestedBlocks(op int) func(n int) []byte {
	return func(n int) []byte { return ModuleWithBodies(1, noLocals, Repeat(n, op, 0x40), Repeat(n, 0x0b)) }
}

func nestedIfs(n int) []byte {
	return ModuleWithBodies(1, noLocals, Repeat(n, 0x41, 0, 0x04, 0x40), Repeat(n, 0x0b))
}

func moduleWithBrTargets(n int) []byte {
	return ModuleWithBodies(1, noLocals, Const(0), 0x0e, ULEB128(uint64(n)), Repeat(n+1, 0))
}

func manyLoopsAndLocals(n int) []byte {
	return ModuleWithBodies(1, Cat(1, ULEB128(1000), 0x7f), Repeat(n, Loop(0x20, 0, 0x0d, 0)), Repeat(1000, 0x20, 0, 0x1a))
}

func manyIfsAndLocals(n int) []byte {
	return ModuleWithBodies(1, Cat(1, ULEB128(1000), 0x7f), Repeat(n, 0x20, 0, 0x04, 0x40, Const(1), 0x21, 7, 0x0b))
}

func moduleWithLongBody(n int) []byte { return ModuleWithBodies(1, noLocals, Repeat(n, 0x01)) }

func moduleWithParameters(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, ULEB128(uint64(n)), Repeat(n, 0x7f), 0))
}

func moduleWithResults(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, 0, ULEB128(uint64(n)), Repeat(n, 0x7f)))
}

func moduleWithBlockParameters(n int) []byte {
	code := Cat(0, 0x02, ULEB128(1), 0x0b, 0x0b)
	return Cat(Preamble, Section(1, 2, 0x60, 0, 0, 0x60, ULEB128(uint64(n)), Repeat(n, 0x7f), 0), Section(3, 1, 0), Section(10, Vec(Cat(ULEB128(uint64(len(code))), code))))
}

func manyTypes(n int) []byte {
	return Cat(Preamble, Section(1, ULEB128(uint64(n)), Repeat(n, 0x60, 0, 0)))
}

func moduleWithFunctions(n int) []byte { return ModuleWithBodies(n, noLocals) }

func moduleWithTables(n int) []byte {
	return Cat(Preamble, Section(4, ULEB128(uint64(n)), Repeat(n, 0x70, 0, 1)))
}

func moduleWithTableSize(n int) []byte {
	return Cat(Preamble, Section(4, 1, 0x70, 0, ULEB128(uint64(n))))
}

func moduleWithImportedTable(n int) []byte {
	return Cat(Preamble, Section(2, 1, Name("a"), Name("b"), 1, 0x70, 0, ULEB128(uint64(n))))
}

func moduleWithGrowingTable(n int) []byte {
	return ModuleWithBodies(1, noLocals, 0xd0, 0x70, Const(n), 0xfc, 15, 0, 0x1a)
}

func moduleWithMemoryPages(n int) []byte { return Cat(Preamble, Section(5, 1, 0, ULEB128(uint64(n)))) }

func moduleWithGlobals(n int) []byte {
	return Cat(Preamble, Section(6, ULEB128(uint64(n)), Repeat(n, 0x7f, 0, Const(0), 0x0b)))
}

func moduleWithImports(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, 0, 0), Section(2, ULEB128(uint64(n)), Repeat(n, Name("a"), Name("b"), 0, 0)))
}

func moduleWithExports(n int) []byte {
	return Cat(Preamble, Section(7, ULEB128(uint64(n)), Repeat(n, Name(""), 0, 0)))
}

func moduleWithElements(n int) []byte {
	return Cat(sectionsBeforeCode(1), Section(9, 1, 1, 0, ULEB128(uint64(n)), Repeat(n, 0)))
}

func moduleWithElementSegments(n int) []byte {
	return Cat(sectionsBeforeCode(1), Section(9, ULEB128(uint64(n)), Repeat(n, 1, 0, 0)))
}

func moduleWithDataSegments(n int) []byte {
	return Cat(Preamble, Section(5, 1, 0, 1), Section(11, ULEB128(uint64(n)), Repeat(n, 1, 0)))
}

func moduleWithLongName(n int) []byte {
	return Cat(Preamble, Section(5, 1, 0, 1), Section(7, 1, Name(string(Repeat(n, "a"))), 2, 0))
}

func moduleWithLongImportName(n int) []byte {
	return Cat(Preamble, Section(1, 1, 0x60, 0, 0), Section(2, 1, Name("a"), Name(string(Repeat(n, "a"))), 0, 0))
}
