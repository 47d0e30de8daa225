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
	maxTypes             = structuralLimit{10_000, "max-types", "types", "the compiler checks each call site against all types (real programs have up to 213 types)"}
	maxParams            = structuralLimit{1_000, "max-params", "parameters in one function", "each call copies all parameters (real programs have up to 32 per function)"}
	maxResults           = structuralLimit{16, "max-results", "results in one function", "a call instruction of only two bytes makes the compiler handle every result (real programs have 1 result per function)"}
	maxBlockParams       = structuralLimit{16, "max-block-params", "parameters in one block", "a block of only three bytes makes the compiler copy every parameter (real programs use no block parameters)"}
	maxImports           = structuralLimit{2_000, "max-imports", "imports", "all imports are resolved for every new instance (real programs have up to 196 imports)"}
	maxExports           = structuralLimit{10_000, "max-exports", "exports", "the engine keeps an index of all export names (real programs have up to 241 exports)"}
	maxFunctions         = structuralLimit{200_000, "max-functions", "functions", "the engine needs bookkeeping memory for each function (real programs have up to 54,993 functions)"}
	maxTables            = structuralLimit{4, "max-tables", "tables", "all tables are allocated for every new instance (real programs have 1 table)"}
	maxTableSize         = structuralLimit{100_000, "max-table-size", "table entries", "table entries are allocated for every new instance, outside the memory limit (real programs have up to 11,764 entries)"}
	maxPages             = structuralLimit{65_536, "max-memory", "pages of memory", "a 32-bit memory cannot exceed 4 GiB"}
	maxGlobals           = structuralLimit{10_000, "max-globals", "globals", "all globals are allocated for every new instance (real programs have up to 59 globals)"}
	maxElementSegments   = structuralLimit{10_000, "max-element-segments", "element segments", "element segments are copied into the tables of every new instance (real programs have 1 segment)"}
	maxElemItems         = structuralLimit{200_000, "max-elements", "entries in element segments", "element segment entries are allocated for every new instance (real programs have up to 11,764 entries)"}
	maxDataSegments      = structuralLimit{150_000, "max-data-segments", "data segments", "data segments are copied into the memory of every new instance (Go's linker produces up to 100,000 segments)"}
	maxNameBytes         = structuralLimit{2_000, "max-name", "bytes in one name", "names are stored and displayed (names in real programs have under 300 bytes)"}
	maxBodyBytes         = structuralLimit{512 << 10, "max-body", "bytes in one function", "compile time is superlinear in function size (functions in real programs have up to 171,628 bytes)"}
	maxLocals            = structuralLimit{20_000, "max-locals", "locals in one function", "a few bytes of code can declare four billion locals (real programs have up to 11,456 locals per function)"}
	maxBlockNesting      = structuralLimit{8_000, "max-nesting", "nested blocks", "compile time is quadratic in the nesting depth (real programs nest up to 3,349 blocks; Go nests one block per 80 bytes of a function)"}
	maxBrTableTargets    = structuralLimit{16_000, "max-br-table", "targets in one br_table instruction", "compile time is quadratic in the number of branch targets (real programs have up to 1,144 targets; Go needs two per block)"}
	maxBlocksTimesLocals = structuralLimit{8_000_000, "max-work", "pairs of a block and a local in one function", "the compiler tracks each local through each block (real programs have up to 4,522,550 such pairs)"}
)

// maxTotalLocals limits the total number of locals in a module, because the engine stores each one.
func maxTotalLocals(codeSection int) structuralLimit {
	return structuralLimit{100_000 + uint64(codeSection), "max-all-locals", "locals in all functions", "the engine stores each local (real programs have up to one local per 20 bytes of code)"}
}

// maxCompileSteps limits a module's superlinear compile cost (see compileCostEstimator). A step takes 1 to 4 ns on a
// 2.4 GHz CPU. A 28 MB Rust typesetter uses 55% of the limit and a JavaScript compiler in Rust 36%. SpiderMonkey, PHP,
// CRuby, Postgres and Go, at 10 to 30 MB, use 8 to 22%.
func maxCompileSteps(module int) structuralLimit {
	return structuralLimit{3_000_000_000 + 400*uint64(module), "compile-cpu", "estimated compile steps up to this function", "compile time is proportional to the number of steps: split functions with many branches, loops and locals"}
}
