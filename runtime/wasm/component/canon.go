package component

import "github.com/perigee-edge/perigee/runtime/wasm/wasmbin"

// Opcodes of the canonical ABI definitions in a component's canon section.
const (
	canonLift = iota
	canonLower
	canonResourceNew
	canonResourceDrop
	canonResourceRep
)

// canonOptions holds the canonical ABI options that affect linking.
type canonOptions struct {
	realloc, postReturn, callback *coreDefinition
	async                         bool
}

// readCanonDef reads a canonical definition, which lifts a core function to a component function or lowers one.
func (s *componentScope) readCanonDef(r *wasmbin.Reader, _ int) {
	start := r.Pos
	switch kind := r.Byte(); kind {
	case canonLift:
		r.Byte()
		core := s.readDefinedFunc(r)
		o := s.readCanonOptions(r)
		r.U32() // type index
		s.addItem(sortFunc, componentItem{liftedFunc: &liftedFunc{coreFunc: core, postReturn: o.postReturn, callback: o.callback, async: o.async}})
	case canonLower:
		r.Byte()
		f := readIndexAndLookUp(r, s.itemsBySort[sortFunc], "function")
		h := &hostFunc{iface: f.iface, name: f.name}
		h.applyOptions(s.readCanonOptions(r))
		switch {
		case f.liftedFunc == nil:
			h.replacedByTrap = !s.linker.hostProvides(h.iface, h.name)
			h.unimplemented = h.replacedByTrap
		case f.liftedFunc.coreFunc.hasBody(trapBody): // the lifted function is only a stub for a missing import
			h.replacedByTrap = true
		default:
			panicInvalid(start, "composed", "calls between components with separate memories are not supported: build them as one component")
		}
		s.coreDefsByKind[0] = append(s.coreDefsByKind[0], &coreDefinition{host: h})
	case canonResourceNew, canonResourceDrop, canonResourceRep:
		t := readIndexAndLookUp(r, s.itemsBySort[sortType], "type")
		h := &hostFunc{iface: t.iface, name: "[resource-drop]" + t.name}
		h.replacedByTrap = kind != canonResourceDrop || !s.linker.hostProvides(h.iface, h.name) // guest-defined resources are not part of the handler interface
		s.coreDefsByKind[0] = append(s.coreDefsByKind[0], &coreDefinition{host: h})
	default:
		s.coreDefsByKind[0] = append(s.coreDefsByKind[0], &coreDefinition{host: s.readBuiltin(r, kind)})
	}
}

func (s *componentScope) readCanonOptions(r *wasmbin.Reader) (o canonOptions) {
	for n := r.Count(); n > 0; n-- {
		switch kind := r.Byte(); kind {
		case 0: // UTF-8
		case 1, 2:
			panicInvalid(r.Pos, "encoding", "the component encodes strings as UTF-16; build it with UTF-8")
		case 3:
			readIndexAndLookUp(r, s.coreDefsByKind[2], "memory")
		case 4:
			o.realloc = s.readDefinedFunc(r)
		case 5:
			o.postReturn = s.readDefinedFunc(r)
		case 6:
			o.async = true
		case 7:
			o.callback = s.readDefinedFunc(r)
		default:
			panicInvalid(r.Pos, "option", "the canonical option 0x%02x is unknown", kind)
		}
	}
	return o
}

// readDefinedFunc reads a core function index and rejects host functions.
func (s *componentScope) readDefinedFunc(r *wasmbin.Reader) *coreDefinition {
	d := readIndexAndLookUp(r, s.coreDefsByKind[0], "core function")
	if d.host != nil {
		panicInvalid(r.Pos, "link", "expected a function defined by the component, but found a host function")
	}
	return d
}
