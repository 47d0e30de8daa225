package component

import "github.com/perigee-edge/perigee/runtime/wasm/wasmbin"

// Linking needs types for readElementSize and for one function. Two definitions of wasi:keyvalue/batch are in use under the
// same version, and their get-many functions have the same core signature but different results:
//
//	upstream  list<option<tuple<string, list<u8>>>>
//	Spin      list<tuple<string, option<list<u8>>>>
//
// The linked module imports Spin's variant under its own name.
const (
	batchInterface      = "wasi:keyvalue/batch"
	getManyFuncName     = "get-many"
	spinGetManyFuncName = "[spin]get-many"
)

// Type constructors of the component binary format.
const (
	typeResource  = 0x3f
	typeFunc      = 0x40
	typeComponent = 0x41
	typeInstance  = 0x42
	typeAsyncFunc = 0x43
	typeFuture    = 0x65
	typeStream    = 0x66
	typeBorrow    = 0x68
	typeOwn       = 0x69
	typeResult    = 0x6a
	typeOption    = 0x6b
	typeEnum      = 0x6d
	typeFlags     = 0x6e
	typeTuple     = 0x6f
	typeList      = 0x70
	typeVariant   = 0x71
	typeRecord    = 0x72
	typeString    = 0x73 // the primitive types range from here to typeBool
	typeBool      = 0x7f
)

// typeRef locates a type definition that has not been parsed.
type typeRef struct {
	section wasmbin.Reader // positioned at the section's first type
	index   int
}

// typeShape is the part of a type that linking needs. Types that are defined elsewhere have the zero shape.
type typeShape struct {
	kind          byte
	innerType     *typeShape           // the result of a function, the success type of a result, or an element
	exportedFuncs map[string]typeShape // the exported functions of an instance
}

// hostImportName returns the name under which the host provides an export of an imported instance.
func (s *componentScope) hostImportName(r *wasmbin.Reader, from componentItem, name string) string {
	if from.iface != batchInterface || name != getManyFuncName || from.typ == nil {
		return name
	}
	switch s.parseType(from.typ).exportedFuncs[getManyFuncName].unwrap(typeFunc).unwrap(typeResult).unwrap(typeList).kind {
	case typeOption:
		return getManyFuncName
	case typeTuple:
		return spinGetManyFuncName
	}
	panicInvalid(r.Pos, "type", "function %s of interface %s has an unsupported result type: use the WIT definition in examples/wit or the one from Spin", getManyFuncName, batchInterface)
	return ""
}

// parseType parses a type, for which it has to pass those that precede it in its section.
func (s *componentScope) parseType(ref *typeRef) (t typeShape) {
	section := ref.section
	for range ref.index + 1 {
		t = (&typeReader{Reader: &section, linker: s.linker}).readDefinition()
	}
	return t
}

func (t typeShape) unwrap(kind byte) typeShape {
	if t.kind != kind || t.innerType == nil {
		return typeShape{}
	}
	return *t.innerType
}

// typeReader parses the types of one index space.
type typeReader struct {
	*wasmbin.Reader
	linker *linker
	types  []typeShape
	depth  int
}

func (r *typeReader) readDefinition() typeShape {
	r.linker.countItemAgainstLimit()
	t := typeShape{kind: r.Byte()}
	switch t.kind {
	case typeList, typeOption:
		t.innerType = r.readValueType()
	case typeStream, typeFuture:
		t.innerType = r.readOptionalType()
	case typeOwn, typeBorrow:
		r.U32()
	case typeTuple:
		r.forEachItem(func() { r.readValueType() })
	case typeRecord:
		r.forEachItem(r.skipField)
	case typeVariant:
		r.forEachItem(func() { r.skipLabel(); r.readOptionalType(); r.Byte() })
	case typeEnum, typeFlags:
		r.forEachItem(r.skipLabel)
	case typeResult:
		t.innerType = r.readOptionalType()
		r.readOptionalType()
	case typeResource:
		r.Byte()
		if r.Byte() == 1 {
			r.U32() // skip the index of the resource's destructor
		}
	case typeFunc, typeAsyncFunc:
		r.forEachItem(r.skipField)
		if r.Byte() == 0 {
			t.innerType = r.readValueType()
		} else {
			r.forEachItem(r.skipField)
		}
	case typeInstance, typeComponent:
		if r.depth > maxNestingDepth {
			panicInvalid(r.Pos, "nesting", "types are nested more than %d deep", maxNestingDepth)
		}
		inner := &typeReader{Reader: r.Reader, linker: r.linker, depth: r.depth + 1}
		t.exportedFuncs = map[string]typeShape{}
		r.forEachItem(func() { inner.readDeclaration(t.exportedFuncs) })
	default:
		if t.kind < typeString || t.kind > typeBool {
			panicInvalid(r.Pos, "type", "unsupported type 0x%02x", t.kind)
		}
	}
	return t
}

// readDeclaration reads one entry of an instance or component type.
func (r *typeReader) readDeclaration(funcs map[string]typeShape) {
	switch kind := r.Byte(); kind {
	case 1:
		r.types = append(r.types, r.readDefinition())
	case 2: // an alias
		sort, target := r.Byte(), r.Byte()
		r.U32()
		if target == 2 {
			r.U32()
		} else {
			r.skipLabel()
		}
		if sort == sortType {
			r.types = append(r.types, typeShape{})
		}
	case 3, 4: // an import or an export
		name, sort, t := readExternName(r.Reader), r.Byte(), typeShape{}
		if sort != sortType || r.Byte() == 0 {
			t = readIndexAndLookUp(r.Reader, r.types, "type")
		}
		if sort == sortType {
			r.types = append(r.types, t)
		} else {
			funcs[name] = t
		}
	default:
		panicInvalid(r.Pos, "type", "unsupported declaration 0x%02x in an interface", kind)
	}
}

// readValueType reads a primitive type or a type index. Indices are signed, so no index is a single byte in the
// primitive range.
func (r *typeReader) readValueType() *typeShape {
	start := r.Pos
	i := r.U32()
	switch {
	case r.Pos == start+1 && i >= typeString:
		return &typeShape{kind: byte(i)}
	case int64(i) >= int64(len(r.types)):
		return &typeShape{}
	}
	return &r.types[i]
}

func (r *typeReader) readOptionalType() *typeShape {
	if r.Byte() == 0 {
		return nil
	}
	return r.readValueType()
}

func (r *typeReader) skipLabel() { r.Bytes(uint32(r.Count())) }

func (r *typeReader) skipField() { r.skipLabel(); r.readValueType() }

func (r *typeReader) forEachItem(read func()) {
	for range r.Count() {
		r.linker.countItemAgainstLimit()
		read()
	}
}
