package wasmbin

// The section ids of the binary format.
const (
	SectionCustom = iota
	SectionType
	SectionImport
	SectionFunction
	SectionTable
	SectionMemory
	SectionGlobal
	SectionExport
	SectionStart
	SectionElement
	SectionCode
	SectionData
	SectionDataCount
	SectionTag
)

// sectionOrder gives each section's required position. Positions in a module must strictly increase.
var sectionOrder = [...]int{
	SectionType: 1, SectionImport: 2, SectionFunction: 3, SectionTable: 4, SectionMemory: 5, SectionTag: 6, SectionGlobal: 7,
	SectionExport: 8, SectionStart: 9, SectionElement: 10, SectionDataCount: 11, SectionCode: 12, SectionData: 13,
}

// moduleChecker is the state of one Check.
type moduleChecker struct {
	Reader
	out          Module
	willBeLinked bool // the module will be linked with others (CheckForLinking)

	types               []FuncType
	funcTypeIndices     []uint32 // type index of each function, imports first
	importedFuncCount   int      // number of imported functions
	tables              []ValueType
	globalIsMutable     []bool // whether each global is mutable
	elementSegmentCount int
	elementItemCount    uint64
	declaredDataCount   int // value of the data count section; -1 if absent
	dataSegmentCount    int
	funcBodyCount       int

	costEstimator compileCostEstimator // compile cost estimator for the current function
	blocksOpened  uint64               // blocks that the current function has opened so far
	compileSteps  float64              // estimated compile steps of the functions so far
}

func (c *moduleChecker) checkSections() {
	c.declaredDataCount = -1
	last := 0
	for c.Pos < len(c.Data) {
		at := c.Pos
		id := c.Byte()
		size := c.U32()
		if int64(size) > int64(len(c.Data)-c.Pos) {
			c.fail(at, "truncated", "section %d declares %d bytes, but only %d remain", id, size, len(c.Data)-c.Pos)
		}
		c.End = c.Pos + int(size)
		if id == SectionCustom {
			c.readName()
			c.Pos = c.End
		} else {
			if int(id) >= len(sectionOrder) {
				c.fail(at, "section", "section id %d is unknown", id)
			}
			if sectionOrder[id] <= last {
				c.fail(at, "section", "section %d is out of order or duplicated", id)
			}
			last = sectionOrder[id]
			c.checkSection(at, id)
		}
		if c.Pos != c.End {
			c.fail(c.Pos, "section", "section %d has %d unexpected bytes after its content", id, c.End-c.Pos)
		}
		c.End = len(c.Data)
	}
	c.checkAcrossSections()
}

func (c *moduleChecker) checkSection(at int, id byte) {
	switch id {
	case SectionType:
		c.checkTypeSection()
	case SectionImport:
		c.checkImportSection()
	case SectionFunction:
		for range c.readCount(maxFunctions, 1) {
			c.funcTypeIndices = append(c.funcTypeIndices, c.readTypeIndex())
		}
		c.out.Functions = len(c.funcTypeIndices) - c.importedFuncCount
	case SectionTable:
		for range c.readCount(maxTables, 3) {
			c.checkTableType()
		}
	case SectionMemory:
		if n := c.U32(); n > 1 {
			c.fail(at, "no-multi-memory", "the module declares %d memories; at most one is supported", n)
		} else if n == 1 {
			c.checkMemoryType()
		}
	case SectionTag:
		c.rejectProposal(at, "exceptions")
	case SectionGlobal:
		for range c.readCount(maxGlobals, 4) {
			mutable := c.readGlobalType()
			c.checkConstExpr()
			c.globalIsMutable = append(c.globalIsMutable, mutable)
			c.out.Globals++
		}
	case SectionExport:
		c.checkExportSection()
	case SectionStart:
		c.out.Start = true
		c.readIndex("function", len(c.funcTypeIndices))
	case SectionElement:
		c.out.Elements = int(c.readCount(maxElementSegments, 3))
		for range c.out.Elements {
			c.checkElementSegment()
		}
	case SectionDataCount:
		at := c.Pos
		n := c.U32()
		c.checkLimit(at, maxDataSegments, uint64(n))
		c.declaredDataCount = int(n)
	case SectionCode:
		c.checkCodeSection()
	case SectionData:
		c.dataSegmentCount = int(c.readCount(maxDataSegments, 2))
		for range c.dataSegmentCount {
			c.checkDataSegment()
		}
		c.out.Data = c.dataSegmentCount
	}
}

// checkAcrossSections runs the checks that span several sections.
func (c *moduleChecker) checkAcrossSections() {
	if c.funcBodyCount != c.out.Functions {
		c.fail(c.Pos, "section", "the module declares %d functions but has %d function bodies", c.out.Functions, c.funcBodyCount)
	}
	if c.declaredDataCount >= 0 && c.declaredDataCount != c.dataSegmentCount {
		c.fail(c.Pos, "section", "%d data segments are declared, but %d are present", c.declaredDataCount, c.dataSegmentCount)
	}
	if !c.out.GrowsTable {
		return
	}
	for i, t := range c.out.Tables {
		if !t.HasMax || uint64(t.Max) > maxTableSize.max {
			c.fail(0, maxTableSize.rule, "table %d can grow without a maximum of %d entries, outside the memory limit; build with a maximum table size", i, maxTableSize.max)
		}
	}
}

// rejectProposal rejects a module for using a proposal newer than WebAssembly 2.0.
func (c *moduleChecker) rejectProposal(at int, feature string) {
	c.fail(at, "no-"+feature, "the module uses the %s proposal, which is not supported; rebuild with that feature disabled", feature)
}

func (c *moduleChecker) checkTypeSection() {
	n := c.readCount(maxTypes, 3)
	c.types = make([]FuncType, 0, n)
	for range n {
		at := c.Pos
		switch form := c.Byte(); form {
		case 0x60:
			c.types = append(c.types, FuncType{c.readValueTypes(maxParams), c.readValueTypes(maxResults)})
		case 0x4e, 0x4f, 0x50, 0x5e, 0x5f:
			c.rejectProposal(at, "gc")
		default:
			c.fail(at, "type", "type form 0x%02x is unknown", form)
		}
	}
}

func (c *moduleChecker) readValueTypes(l structuralLimit) []ValueType {
	n := c.readCount(l, 1)
	if n == 0 {
		return nil
	}
	out := make([]ValueType, n)
	for i := range out {
		out[i] = c.readValueType()
	}
	return out
}

func (c *moduleChecker) readValueType() ValueType {
	at := c.Pos
	t := c.Byte()
	c.checkValueType(at, t)
	return ValueType(t)
}

func (c *moduleChecker) checkValueType(at int, t byte) {
	switch t {
	case byte(I32), byte(I64), byte(F32), byte(F64), byte(V128), byte(FuncRef), byte(ExternRef):
	case 0x69, 0x74:
		c.rejectProposal(at, "exceptions")
	case 0x63, 0x64, 0x6a, 0x6b, 0x6c, 0x6d, 0x6e, 0x71, 0x72, 0x73:
		c.rejectProposal(at, "gc")
	default:
		c.fail(at, "type", "value type 0x%02x is unknown", t)
	}
}

func (c *moduleChecker) readRefType() ValueType {
	at := c.Pos
	t := c.readValueType()
	if t != FuncRef && t != ExternRef {
		c.fail(at, "type", "%s is not a reference type", t)
	}
	return t
}

// readIndex reads an index and checks that it is below n.
func (c *moduleChecker) readIndex(what string, n int) uint32 {
	at := c.Pos
	i := c.U32()
	if int64(i) >= int64(n) {
		c.fail(at, "index", "%s index %d is out of range (%d defined)", what, i, n)
	}
	return i
}

func (c *moduleChecker) readTypeIndex() uint32 { return c.readIndex("type", len(c.types)) }

func (c *moduleChecker) checkImportSection() {
	for range c.readCount(maxImports, 4) {
		im := Import{Module: c.readName(), Name: c.readName()}
		at := c.Pos
		switch kind := c.Byte(); kind {
		case 0:
			t := c.readTypeIndex()
			im.Type = c.types[t]
			c.funcTypeIndices = append(c.funcTypeIndices, t)
			c.importedFuncCount++
		case 1:
			im.Kind = Table
			c.checkLimit(at, maxTables, uint64(len(c.tables)+1))
			c.checkTableType()
		case 2:
			im.Kind = Memory
			c.checkMemoryType()
		case 3:
			im.Kind = Global
			c.globalIsMutable = append(c.globalIsMutable, c.readGlobalType())
		case 4:
			c.rejectProposal(at, "exceptions")
		default:
			c.fail(at, "type", "import kind 0x%02x is unknown", kind)
		}
		c.out.Imports = append(c.out.Imports, im)
	}
}

func (c *moduleChecker) checkExportSection() {
	n := c.readCount(maxExports, 3)
	seen := make(map[string]bool, n)
	for range n {
		at := c.Pos
		e := Export{Name: c.readName()}
		if seen[e.Name] {
			c.fail(at, "export", "%q is exported twice", e.Name)
		}
		seen[e.Name] = true
		at = c.Pos
		switch kind := c.Byte(); kind {
		case 0:
			e.Type = c.types[c.funcTypeIndices[c.readIndex("function", len(c.funcTypeIndices))]]
		case 1:
			e.Kind = Table
			c.readIndex("table", len(c.tables))
		case 2:
			e.Kind = Memory
			c.readIndex("memory", c.memoryCount())
		case 3:
			e.Kind = Global
			c.readIndex("global", len(c.globalIsMutable))
		case 4:
			c.rejectProposal(at, "exceptions")
		default:
			c.fail(at, "type", "export kind 0x%02x is unknown", kind)
		}
		c.out.Exports = append(c.out.Exports, e)
	}
}

func (c *moduleChecker) memoryCount() int {
	if c.out.Memory == nil {
		return 0
	}
	return 1
}

func (c *moduleChecker) checkTableType() {
	at := c.Pos
	if c.remaining() > 0 && c.Data[c.Pos] == 0x40 {
		c.rejectProposal(at, "gc") // a table with an initial value
	}
	t := c.readRefType()
	l := c.readLimits(maxTableSize)
	c.tables = append(c.tables, t)
	c.checkLimit(at, maxTables, uint64(len(c.tables)))
	c.out.Tables = append(c.out.Tables, l)
}

func (c *moduleChecker) checkMemoryType() {
	at := c.Pos
	if c.out.Memory != nil {
		c.fail(at, "no-multi-memory", "the module declares a second memory; at most one is supported")
	}
	l := c.readLimits(maxPages)
	if l.HasMax {
		c.checkLimit(at, maxPages, uint64(l.Max))
	}
	c.out.Memory = &l
}

func (c *moduleChecker) readLimits(m structuralLimit) (l Limits) {
	at := c.Pos
	switch flag := c.Byte(); flag {
	case 0, 1:
		l.HasMax = flag == 1
	case 2, 3:
		c.rejectProposal(at, "threads")
	case 4, 5, 6, 7:
		c.rejectProposal(at, "memory64")
	default:
		c.fail(at, "type", "the size limits of a memory or table have the unknown flag 0x%02x", flag)
	}
	at = c.Pos
	l.Min = c.U32()
	c.checkLimit(at, m, uint64(l.Min))
	if l.HasMax {
		if l.Max = c.U32(); l.Max < l.Min {
			c.fail(at, "type", "the maximum size %d of a memory or table is below its minimum size %d", l.Max, l.Min)
		}
	}
	return l
}

func (c *moduleChecker) readGlobalType() (mutable bool) {
	c.readValueType()
	at := c.Pos
	m := c.Byte()
	if m > 1 {
		c.fail(at, "type", "a global's mutability flag is 0x%02x; want 0 or 1", m)
	}
	return m == 1
}
