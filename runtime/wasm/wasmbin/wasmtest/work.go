package wasmtest

// The modules in this file are expensive to compile but stay within the limits of wasmbin.Check. Each is a valid
// handler, so it can be loaded if it compiles.

// wrapInHandler builds a handler with an extra function that is never called.
func wrapInHandler(build func(m *Module, n int)) func(n int) []byte {
	return func(n int) []byte {
		var m Module
		m.Memory(1, 0)
		build(&m, n)
		return Handler(&m)
	}
}

// Handler adds the two exports of a no-op handler and returns the encoded module.
func Handler(m *Module) []byte {
	m.Export("handle_request", 0, m.Func(":I", 0, Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// addLiveLocals adds a function with n simultaneously live locals.
func addLiveLocals(m *Module, n int) {
	var set, get []byte
	for i := range n {
		set = append(set, Cat(Const(i), 0x21, ULEB128(uint64(i)))...)
		get = append(get, Cat(0x20, ULEB128(uint64(i)), 0x6a)...)
	}
	m.Func(":", n, set, Const(0), get, 0x1a)
}

func addNestedBlocks(m *Module, n int) {
	m.Func(":", 1, Repeat(n, 0x02, 0x40), Repeat(n, 0x20, 0, 0x0d, 0, 0x0b))
}

func addBrTableTargets(m *Module, n int) {
	depth := 1000
	var all []byte
	for i := range n + 1 {
		all = append(all, ULEB128(uint64(i%depth))...)
	}
	m.Func(":", 1, Repeat(depth, 0x02, 0x40), 0x20, 0, 0x0e, ULEB128(uint64(n)), all, Repeat(depth, 0x0b))
}

// addLocalsLiveThroughLoops adds a function with 1000 locals that are live through n loops.
func addLocalsLiveThroughLoops(m *Module, n int) {
	var uses []byte
	for i := range 1000 {
		uses = append(uses, Cat(0x20, ULEB128(uint64(i)), 0x1a)...)
	}
	m.Func(":", 1000, Repeat(n, Loop(0x20, 0, 0x0d, 0)), uses)
}

// addSequentialBranches adds a function with n branches to one label.
func addSequentialBranches(m *Module, n int) {
	m.Func(":", 2, 0x02, 0x40, Repeat(n, 0x20, 1, 0x0d, 0), 0x0b)
}

func addSequentialBlocks(m *Module, n int) {
	m.Func(":", 2, Repeat(n, 0x02, 0x40, 0x20, 1, 0x0d, 0, 0x0b))
}

func addSequentialIfs(m *Module, n int) {
	m.Func(":", 2, Repeat(n, 0x20, 1, 0x04, 0x40, 0x0b))
}

func addSequentialLoops(m *Module, n int) {
	m.Func(":", 2, Repeat(n, Loop(0x20, 1, 0x0d, 0)))
}

// addNestedLoops adds a function with n nested loops around reads of n locals.
func addNestedLoops(m *Module, n int) {
	var uses []byte
	for i := range n {
		uses = append(uses, Cat(0x20, ULEB128(uint64(i)), 0x1a)...)
	}
	m.Func(":", n, Repeat(n, 0x03, 0x40), uses, Repeat(n, 0x20, 1, 0x0d, 0, 0x0b))
}

// addLocalsLiveThroughBranches adds a function with n locals that are live through n branches.
func addLocalsLiveThroughBranches(m *Module, n int) {
	var set, get []byte
	for i := range n {
		set = append(set, Cat(0x20, 0, 0x45, 0x21, ULEB128(uint64(i)))...)
		get = append(get, Cat(0x20, ULEB128(uint64(i)), 0x6a)...)
	}
	m.Func(":", n, set, Repeat(n, 0x20, 1, 0x0d, 0), Const(0), get, 0x21, 0)
}

// addMergePoints adds a function with 1000 locals and n two-way merge points.
func addMergePoints(m *Module, n int) {
	var out []byte
	for i := range n {
		out = append(out, Cat(0x20, 0, 0x04, 0x40, Const(i), 0x21, ULEB128(uint64(i%1000)), 0x0b)...)
	}
	m.Func(":", 1000, out)
}

func addArithmeticOps(m *Module, n int) {
	m.Func(":", 4, Repeat(n, 0x20, 1, 0x20, 2, 0x6a, 0x21, 3))
}

// addDeepOperandStack adds a function that holds n values on the operand stack at once.
func addDeepOperandStack(m *Module, n int) {
	m.Func(":", 1, Repeat(n, 0x20, 0), Repeat(n-1, 0x6a), 0x1a)
}

func addCalls(m *Module, n int) {
	f := m.Func(":", 0)
	m.Func(":", 0, Repeat(n, Call(f)))
}

// addDivisions adds n divisions, each of which needs checks for zero and overflow.
func addDivisions(m *Module, n int) {
	m.Func(":", 2, Repeat(n, 0x20, 0, 0x20, 1, 0x6d, 0x1a))
}

func addMemoryLoads(m *Module, n int) {
	m.Func(":", 2, Repeat(n, 0x20, 0, 0x28, 2, 0, 0x1a))
}

func addMemoryCopies(m *Module, n int) {
	m.Func(":", 2, Repeat(n, 0x20, 0, 0x20, 1, 0x20, 0, 0xfc, 10, 0, 0))
}

func addVectorOps(m *Module, n int) {
	m.Func(":", 1, Repeat(n, 0x20, 0, 0xfd, 0x11, 0xfd, 0x15, 0, 0x1a))
}

func manyFunctions(n int) []byte {
	var m Module
	m.Memory(1, 0)
	t := m.Type(":")
	for range n {
		m.funcs = append(m.funcs, ULEB128(uint64(t)))
		m.bodies = append(m.bodies, []byte{2, 0, 0x0b})
	}
	m.nextFuncIndex += n
	return Handler(&m)
}

func manyFunctionsAndTypes(n int) []byte {
	var m Module
	for range 9_000 {
		m.Type(":")
	}
	m.Memory(1, 0)
	for range n {
		m.funcs = append(m.funcs, ULEB128(0))
		m.bodies = append(m.bodies, []byte{2, 0, 0x0b})
	}
	m.nextFuncIndex += n
	return Handler(&m)
}

func manyLongBodies(n int) []byte {
	var m Module
	m.Memory(1, 0)
	for range n {
		addArithmeticOps(&m, 70_000)
	}
	return Handler(&m)
}

// manySignatures builds a handler with n function types and n indirect calls.
func manySignatures(n int) []byte {
	var m Module
	m.Memory(1, 0)
	m.Table(1, 1)
	for i := range n {
		m.Type([]string{"i:", "I:", "f:", "F:", "ii:", "iI:", "If:", "FF:"}[i%8])
	}
	var out []byte
	for range n {
		out = append(out, Cat(Const(0), Const(0), 0x11, 0, 0)...)
	}
	m.Func(":", 0, out)
	return Handler(&m)
}

// callsWithManyArguments makes n calls with 1000 arguments each.
func callsWithManyArguments(n int) []byte {
	var m Module
	m.Memory(1, 0)
	f := m.Func(string(Repeat(1000, "i"))+":", 0)
	m.Func(":", 1, Repeat(n, Repeat(1000, 0x20, 0), Call(f)))
	return Handler(&m)
}

func manySegments(n int) []byte {
	var m Module
	m.Memory(16, 0)
	for i := range n {
		m.Data(i%(1<<20), "x")
	}
	return Handler(&m)
}

func moduleWithLargeTables(n int) []byte {
	var m Module
	m.Memory(1, 0)
	for range n {
		m.Table(100_000, 100_000)
	}
	return Handler(&m)
}

func moduleWithFixedMemory(n int) []byte {
	var m Module
	m.Memory(n, n)
	return Handler(&m)
}
