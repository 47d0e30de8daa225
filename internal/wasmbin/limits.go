package wasmbin

// A structuralLimit caps one count or size declared by a module.
type structuralLimit struct {
	max          uint64
	rule         string
	countedItems string // what is counted
	reason       string
}

// Structural limits. The "real programs" in the messages are the output of these compilers: Go with net/http and much of its
// standard library, four WASI builds of SpiderMonkey (one unoptimized), CRuby, SQLite, Rust and C. The compiler's child
// process has its own resource limits as a second line of defense.
var (
	maxTypes             = structuralLimit{10_000, "max-types", "types", "each call site is checked against them (largest in real programs: 213)"}
	maxParams            = structuralLimit{1_000, "max-params", "parameters of a function", "each call copies them (largest in real programs: 32)"}
	maxResults           = structuralLimit{16, "max-results", "results of a function", "a two-byte call can produce that many values (largest in real programs: 1)"}
	maxBlockParams       = structuralLimit{16, "max-block-params", "parameters of a block", "a three-byte block can copy that many values (largest in real programs: 0)"}
	maxImports           = structuralLimit{2_000, "max-imports", "imports", "each is resolved for every new instance (largest in real programs: 196)"}
	maxExports           = structuralLimit{10_000, "max-exports", "exports", "each is indexed by name (largest in real programs: 241)"}
	maxFunctions         = structuralLimit{200_000, "max-functions", "functions", "each costs the engine memory beyond its code (largest in real programs: 54,993)"}
	maxTables            = structuralLimit{4, "max-tables", "tables", "each is allocated for every new instance (largest in real programs: 1)"}
	maxTableSize         = structuralLimit{100_000, "max-table-size", "table entries", "they are allocated for every new instance, outside the memory limit (largest in real programs: 11,764)"}
	maxPages             = structuralLimit{65_536, "max-memory", "pages of memory", "a 32-bit memory cannot be larger"}
	maxGlobals           = structuralLimit{10_000, "max-globals", "globals", "they are allocated for every new instance (largest in real programs: 59)"}
	maxElementSegments   = structuralLimit{10_000, "max-element-segments", "element segments", "each is applied to every new instance (largest in real programs: 1)"}
	maxElemItems         = structuralLimit{200_000, "max-elements", "items of element segments", "each is allocated for every new instance (largest in real programs: 11,764)"}
	maxDataSegments      = structuralLimit{150_000, "max-data-segments", "data segments", "each is applied to every new instance (largest in real programs: 100,000, the most that Go's linker makes)"}
	maxNameBytes         = structuralLimit{2_000, "max-name", "bytes of a name", "names are stored and displayed (largest in real programs: under 300)"}
	maxBodyBytes         = structuralLimit{512 << 10, "max-body", "bytes in one function", "compile time is superlinear in function size (largest in real programs: 171,628)"}
	maxLocals            = structuralLimit{20_000, "max-locals", "locals of one function", "a few bytes can declare four billion (largest in real programs: 11,456)"}
	maxBlockNesting      = structuralLimit{8_000, "max-nesting", "nested blocks", "compile time is quadratic in the depth (largest in real programs: 3,349; Go needs one per 80 bytes of a function)"}
	maxBrTableTargets    = structuralLimit{16_000, "max-br-table", "targets of one br_table", "compile time is quadratic in them (largest in real programs: 1,144; Go needs two per block)"}
	maxBlocksTimesLocals = structuralLimit{8_000_000, "max-work", "blocks times locals in one function", "the compiler tracks each local through each block (largest in real programs: 4,522,550)"}
)

// maxTotalLocals limits the total number of locals in a module, because the engine stores each one.
func maxTotalLocals(codeSection int) structuralLimit {
	return structuralLimit{100_000 + uint64(codeSection), "max-all-locals", "locals in all functions", "the engine stores each one (largest in real programs: one per 20 bytes of code)"}
}

// maxCompileSteps limits a module's superlinear compile cost (see compileCostEstimator). A step takes 1 to 4 ns on a
// 2.4 GHz CPU. A 28 MB Rust typesetter uses 55% of the limit and a JavaScript compiler in Rust 36%. SpiderMonkey, PHP,
// CRuby, Postgres and Go, at 10 to 30 MB, use 8 to 22%.
func maxCompileSteps(module int) structuralLimit {
	return structuralLimit{3_000_000_000 + 400*uint64(module), "compile-cpu", "estimated compile steps so far", "compile time is proportional to them: split functions with many branches, loops and locals"}
}
