package component

// Opcodes of the canonical ABI definitions in a component's canon section.
const (
	canonLift = iota
	canonLower
	canonResourceNew
	canonResourceDrop
	canonResourceRep
)

// canonOptions holds the canonical ABI options that affect linking.
type canonOptions struct{ realloc, post *coreDef }

// readCanonDef reads a canonical definition, which lifts a core function to a component function or lowers one.
func (s *componentScope) readCanonDef(r *reader, _ int) {
	start := r.pos
	switch kind := r.byte(); kind {
	case canonLift:
		r.byte()
		core := s.readDefinedFunc(r)
		o := s.readCanonOptions(r)
		r.u32() // type index
		s.addItem(sortFunc, componentItem{lift: &liftedFunc{core: core, post: o.post}})
	case canonLower:
		r.byte()
		f := readIndexed(r, s.items[sortFunc], "function")
		h := &hostFunc{iface: f.iface, name: f.name, realloc: s.readCanonOptions(r).realloc}
		switch {
		case f.lift == nil:
			h.traps = !s.linker.hostProvides(h.iface, h.name)
			h.unimplemented = h.traps
		case f.lift.core.hasBody(trapBody): // a stub for a missing import
			h.traps = true
		default:
			panicInvalid(start, "composed", "calls between components with separate memories are not supported: build them as one component")
		}
		s.core[0] = append(s.core[0], &coreDef{host: h})
	case canonResourceNew, canonResourceDrop, canonResourceRep:
		t := readIndexed(r, s.items[sortType], "type")
		h := &hostFunc{iface: t.iface, name: "[resource-drop]" + t.name}
		h.traps = kind != canonResourceDrop || !s.linker.hostProvides(h.iface, h.name) // guest-defined resources are not part of the handler interface
		s.core[0] = append(s.core[0], &coreDef{host: h})
	default:
		panicInvalid(start, "async", "the component uses the asynchronous ABI of WASI 0.3 (built-in 0x%02x); %s", kind, rebuildForWASI2Hint)
	}
}

func (s *componentScope) readCanonOptions(r *reader) (o canonOptions) {
	for n := r.readCount(); n > 0; n-- {
		switch kind := r.byte(); kind {
		case 0: // UTF-8
		case 1, 2:
			panicInvalid(r.pos, "encoding", "the component encodes strings as UTF-16; build it with UTF-8")
		case 3:
			readIndexed(r, s.core[2], "memory")
		case 4:
			o.realloc = s.readDefinedFunc(r)
		case 5:
			o.post = s.readDefinedFunc(r)
		case 6, 7:
			panicInvalid(r.pos, "async", "the component uses the asynchronous ABI of WASI 0.3; %s", rebuildForWASI2Hint)
		default:
			panicInvalid(r.pos, "option", "the canonical option 0x%02x is unknown", kind)
		}
	}
	return o
}

// readDefinedFunc reads a core function index and rejects host functions.
func (s *componentScope) readDefinedFunc(r *reader) *coreDef {
	d := readIndexed(r, s.core[0], "core function")
	if d.host != nil {
		panicInvalid(r.pos, "link", "expected a function defined by the component, but found a host function")
	}
	return d
}
