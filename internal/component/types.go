package component

// Linking does not need types, with one exception. Two definitions of wasi:keyvalue/batch are in use under the same
// version, and their get-many functions have the same core signature but different results:
//
//	upstream  list<option<tuple<string, list<u8>>>>
//	Spin      list<tuple<string, option<list<u8>>>>
//
// The linked module imports Spin's variant under its own name.
const (
	batchInterface = "wasi:keyvalue/batch"
	getMany        = "get-many"
	spinGetMany    = "[spin]get-many"
)

// Type constructors of the component binary format.
const (
	typeResource  = 0x3f
	typeFunc      = 0x40
	typeComponent = 0x41
	typeInstance  = 0x42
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
	section reader // positioned at the section's first type
	index   int
}

// shape is the part of a type that tells the variants apart. Types that are defined elsewhere have the zero shape.
type shape struct {
	kind  byte
	inner *shape           // the result of a function, the success type of a result, or the element of a list
	funcs map[string]shape // the exported functions of an instance
}

// hostName returns the name under which the host provides an export of an imported instance.
func (s *scope) hostName(r *reader, from item, name string) string {
	if from.iface != batchInterface || name != getMany || from.typ == nil {
		return name
	}
	section, t := from.typ.section, shape{}
	for range from.typ.index + 1 {
		t = (&typeReader{reader: &section, linker: s.linker}).definition()
	}
	switch t.funcs[getMany].unwrap(typeFunc).unwrap(typeResult).unwrap(typeList).kind {
	case typeOption:
		return getMany
	case typeTuple:
		return spinGetMany
	}
	fail(r.pos, "type", "%s of %s has an unsupported result type: use the definition in examples/wit, or Spin's", getMany, batchInterface)
	return ""
}

func (t shape) unwrap(kind byte) shape {
	if t.kind != kind || t.inner == nil {
		return shape{}
	}
	return *t.inner
}

// typeReader parses the types of one index space.
type typeReader struct {
	*reader
	linker *linker
	types  []shape
	depth  int
}

func (r *typeReader) definition() shape {
	r.linker.countItem()
	t := shape{kind: r.byte()}
	switch t.kind {
	case typeList, typeOption:
		t.inner = r.value()
	case typeOwn, typeBorrow:
		r.u32()
	case typeTuple:
		r.each(func() { r.value() })
	case typeRecord:
		r.each(r.field)
	case typeVariant:
		r.each(func() { r.label(); r.optional(); r.byte() })
	case typeEnum, typeFlags:
		r.each(r.label)
	case typeResult:
		t.inner = r.optional()
		r.optional()
	case typeResource:
		if r.byte(); r.byte() == 1 {
			r.u32() // the destructor
		}
	case typeFunc:
		if r.each(r.field); r.byte() == 0 {
			t.inner = r.value()
		} else {
			r.each(r.field)
		}
	case typeInstance, typeComponent:
		if r.depth > maxDepth {
			fail(r.pos, "nesting", "types are nested more than %d deep", maxDepth)
		}
		inner := &typeReader{reader: r.reader, linker: r.linker, depth: r.depth + 1}
		t.funcs = map[string]shape{}
		r.each(func() { inner.declaration(t.funcs) })
	default:
		if t.kind < typeString || t.kind > typeBool {
			fail(r.pos, "type", "unsupported type 0x%02x", t.kind)
		}
	}
	return t
}

// declaration reads one entry of an instance or component type.
func (r *typeReader) declaration(funcs map[string]shape) {
	switch kind := r.byte(); kind {
	case 1:
		r.types = append(r.types, r.definition())
	case 2: // an alias
		sort, target := r.byte(), r.byte()
		if r.u32(); target == 2 {
			r.u32()
		} else {
			r.label()
		}
		if sort == sortType {
			r.types = append(r.types, shape{})
		}
	case 3, 4: // an import or an export
		name, sort, t := externName(r.reader), r.byte(), shape{}
		if sort != sortType || r.byte() == 0 {
			t = at(r.reader, r.types, "type")
		}
		if sort == sortType {
			r.types = append(r.types, t)
		} else {
			funcs[name] = t
		}
	default:
		fail(r.pos, "type", "unsupported declaration 0x%02x in an interface", kind)
	}
}

// value reads a primitive type or a type index. Indices are signed, so no index is a single byte in the primitive
// range.
func (r *typeReader) value() *shape {
	start := r.pos
	i := r.u32()
	if r.pos == start+1 && i >= typeString || int64(i) >= int64(len(r.types)) {
		return nil
	}
	return &r.types[i]
}

func (r *typeReader) optional() *shape {
	if r.byte() == 0 {
		return nil
	}
	return r.value()
}

func (r *typeReader) label() { r.bytes(r.count()) }

func (r *typeReader) field() { r.label(); r.value() }

func (r *typeReader) each(read func()) {
	for range r.count() {
		r.linker.countItem()
		read()
	}
}
