package component

// The canonical definitions.
const (
	canonLift = iota
	canonLower
	canonNew
	canonDrop
	canonRep
)

// options holds the canonical ABI options that affect linking.
type options struct{ realloc, post *def }

// canon reads a canonical definition, which lifts a core function to a component function or lowers one.
func (s *scope) canon(r *reader, _ int) {
	start := r.pos
	switch kind := r.byte(); kind {
	case canonLift:
		r.byte()
		core := s.definedFunc(r)
		o := s.options(r)
		r.u32() // type index
		s.add(sortFunc, item{lift: &lifted{core: core, post: o.post}})
	case canonLower:
		r.byte()
		f := at(r, s.items[sortFunc], "function")
		h := &host{iface: f.iface, name: f.name, realloc: s.options(r).realloc}
		switch {
		case f.lift == nil:
			h.absent = !s.linker.provided(h.iface, h.name)
			h.missing = h.absent
		case f.lift.core.hasBody(trapBody): // a stub for a missing import
			h.absent = true
		default:
			fail(start, "composed", "calls between components with separate memories are not supported: build them as one component")
		}
		s.core[0] = append(s.core[0], &def{host: h})
	case canonNew, canonDrop, canonRep:
		t := at(r, s.items[sortType], "type")
		h := &host{iface: t.iface, name: "[resource-drop]" + t.name}
		h.absent = kind != canonDrop || !s.linker.provided(h.iface, h.name) // guest-defined resources are not part of the handler interface
		s.core[0] = append(s.core[0], &def{host: h})
	default:
		fail(start, "async", "the component uses the asynchronous ABI of WASI 0.3 (built-in 0x%02x); %s", kind, useWASI2)
	}
}

func (s *scope) options(r *reader) (o options) {
	for n := r.count(); n > 0; n-- {
		switch kind := r.byte(); kind {
		case 0: // UTF-8
		case 1, 2:
			fail(r.pos, "encoding", "the component encodes strings as UTF-16; build it with UTF-8")
		case 3:
			at(r, s.core[2], "memory")
		case 4:
			o.realloc = s.definedFunc(r)
		case 5:
			o.post = s.definedFunc(r)
		case 6, 7:
			fail(r.pos, "async", "the component uses the asynchronous ABI of WASI 0.3; %s", useWASI2)
		default:
			fail(r.pos, "option", "the canonical option 0x%02x is unknown", kind)
		}
	}
	return o
}

// definedFunc reads a core function index and rejects host functions.
func (s *scope) definedFunc(r *reader) *def {
	d := at(r, s.core[0], "core function")
	if d.host != nil {
		fail(r.pos, "link", "expected a function defined by the component, but found a host function")
	}
	return d
}
