package component

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/wasmbin"
)

// preamble is how many bytes come before the sections of a component or module.
const preamble = 8

// The sorts of items.
const (
	sortCore = iota
	sortFunc
	sortValue
	sortType
	sortComponent
	sortInstance
	sorts
)

// The sorts of core items beyond wasmbin.Kind.
const (
	coreType     = 0x10
	coreModule   = 0x11
	coreInstance = 0x12
)

// item is what an index of a component names. What it has depends on its sort.
type item struct {
	typ         *typeRef        // a type, or the type of an imported instance
	iface, name string          // of the host: an interface, and a function or type of it
	lift        *lifted         // a function of the component's own
	component   *definition     // a component
	exports     map[string]item // of an instance that is not the host's
}

// lifted is a core function as a function of the component.
type lifted struct{ core, post *def }

// definition is a component that may be instantiated: its bytes, and what they see around them.
type definition struct {
	body  reader
	outer *scope
}

// instance is what an instance of a core module exports.
type instance map[string]export

type export struct {
	kind wasmbin.Kind
	def  *def
}

// scope is a component that is being instantiated: what its indices name so far.
type scope struct {
	linker *linker
	outer  *scope
	args   map[string]item // nil = the host gives everything

	items     [sorts][]item
	core      [4][]*def // by wasmbin.Kind
	modules   []reader
	instances []instance
	lastType  *typeRef
	exports   map[string]item
}

// instantiate reads the sections of a component and returns what it exports.
func (s *scope) instantiate(r reader, depth int) map[string]item {
	if depth > maxDepth {
		fail(r.pos, "nesting", "components are nested more than %d deep", maxDepth)
	}
	s.exports = map[string]item{}
	for r.pos < r.end {
		at := r.pos
		id := r.byte()
		c := r.part(int(r.u32()))
		switch id {
		case sectionModule:
			s.modules = append(s.modules, c)
		case sectionComponent:
			if len(c.b[c.pos:c.end]) < preamble || wasmbin.Sniff(c.b[c.pos:c.end]) != wasmbin.Component {
				fail(at, "component", "a nested component has an unknown version")
			}
			c.pos += preamble
			s.add(sortComponent, item{component: &definition{c, s}})
		case 0, 3: // names, and types of core modules, which nothing here looks at
		default:
			read := map[byte]func(*reader, int){
				2: s.coreInstance, 5: s.instance, 6: s.alias, 7: s.types, 8: s.canon, 10: s.imported, 11: s.exported,
			}[id]
			if read == nil {
				fail(at, "section", "section %d of a component is not supported", id)
			}
			for n := c.count(); n > 0; n-- {
				s.linker.spend()
				read(&c, depth)
			}
			if id == 7 {
				c.pos = c.end
			}
			if c.pos != c.end {
				fail(c.pos, "section", "section %d has %d bytes too many", id, c.end-c.pos)
			}
		}
	}
	return s.exports
}

func (s *scope) add(sort byte, i item) { s.items[sort] = append(s.items[sort], i) }

// at returns what an index names.
func at[T any](r *reader, list []T, what string) T {
	i := r.u32()
	if int64(i) >= int64(len(list)) {
		fail(r.pos, "index", "%s %d of %d", what, i, len(list))
	}
	return list[i]
}

// item reads the sort and index of an item.
func (s *scope) item(r *reader) (sort byte, i item) {
	sort = r.byte()
	if sort == sortCore {
		if kind := r.byte(); kind != coreModule {
			fail(r.pos, "sort", "a core item of sort 0x%02x is passed between components", kind)
		}
		fail(r.pos, "composed", "core modules are passed between components, which this release does not link")
	}
	if sort >= sorts || sort == sortValue {
		fail(r.pos, "sort", "an item of sort 0x%02x is not supported", sort)
	}
	return sort, at(r, s.items[sort], "item")
}

// externName reads the name of an import or export.
func externName(r *reader) string {
	kind := r.byte()
	name := r.name()
	if kind > 2 {
		fail(r.pos, "name", "a name of kind 0x%02x is unknown", kind)
	}
	if kind == 2 {
		r.name() // a suffix of the version
	}
	return name
}

// coreInstance reads an instance of a core module, or one put together of core items.
func (s *scope) coreInstance(r *reader, _ int) {
	if r.byte() == 0 {
		module := at(r, s.modules, "core module")
		args := map[string]instance{}
		for n := r.count(); n > 0; n-- {
			name := r.name()
			if sort := r.byte(); sort != coreInstance {
				fail(r.pos, "sort", "a core module is given an item of sort 0x%02x", sort)
			}
			args[name] = at(r, s.instances, "core instance")
		}
		s.instances = append(s.instances, s.linker.instantiate(module, args))
		return
	}
	made := instance{}
	for n := r.count(); n > 0; n-- {
		s.linker.spend()
		name, kind := r.name(), r.byte()
		if int(kind) >= len(s.core) {
			fail(r.pos, "sort", "a core instance exports an item of sort 0x%02x", kind)
		}
		made[name] = export{wasmbin.Kind(kind), at(r, s.core[kind], "core item")}
	}
	s.instances = append(s.instances, made)
}

// instance reads an instance of a component, or one put together of items.
func (s *scope) instance(r *reader, depth int) {
	if r.byte() == 0 {
		c := at(r, s.items[sortComponent], "component").component
		args := map[string]item{}
		for n := r.count(); n > 0; n-- {
			name := r.name()
			_, args[name] = s.item(r)
		}
		if c == nil {
			fail(r.pos, "composed", "an imported component is instantiated, which this release does not link")
		}
		inner := &scope{linker: s.linker, outer: c.outer, args: args}
		s.add(sortInstance, item{exports: inner.instantiate(c.body, depth+1)})
		return
	}
	exports := map[string]item{}
	for n := r.count(); n > 0; n-- {
		s.linker.spend()
		name := externName(r)
		_, exports[name] = s.item(r)
	}
	s.add(sortInstance, item{exports: exports})
}

// alias reads another name for an export, or for something of a component around this one.
func (s *scope) alias(r *reader, _ int) {
	sort := r.byte()
	core := byte(0)
	if sort == sortCore {
		core = r.byte()
	}
	if sort >= sorts {
		fail(r.pos, "sort", "an item of sort 0x%02x is not supported", sort)
	}
	switch target := r.byte(); {
	case target == 0:
		from := at(r, s.items[sortInstance], "instance")
		name := r.name()
		if from.exports == nil {
			s.add(sort, item{iface: from.iface, name: s.hostName(r, from, name)})
			return
		}
		i, ok := from.exports[name]
		if !ok {
			fail(r.pos, "alias", "an instance has no export %q", name)
		}
		s.add(sort, i)
	case target == 1 && int(core) < len(s.core):
		from := at(r, s.instances, "core instance")
		name := r.name()
		e, ok := from[name]
		if !ok || e.kind != wasmbin.Kind(core) {
			fail(r.pos, "alias", "a core instance has no %s %q", wasmbin.Kind(core), name)
		}
		s.core[core] = append(s.core[core], e.def)
	case target == 2:
		from := s
		for n := r.u32(); n > 0; n-- {
			if from = from.outer; from == nil {
				fail(r.pos, "alias", "an alias leads out of the component")
			}
		}
		switch {
		case sort == sortCore && core == coreModule:
			s.modules = append(s.modules, at(r, from.modules, "core module"))
		case sort == sortCore && core == coreType:
			r.u32()
		default:
			s.add(sort, at(r, from.items[sort], "item"))
		}
	default:
		fail(r.pos, "alias", "an alias of a core item of sort 0x%02x is not supported", core)
	}
}

// types records the location of a type. The reader stays at the start of the section, which the caller skips.
func (s *scope) types(r *reader, _ int) {
	ref := &typeRef{section: *r}
	if s.lastType != nil && s.lastType.section.pos == r.pos {
		ref.index = s.lastType.index + 1
	}
	s.lastType = ref
	s.add(sortType, item{typ: ref})
}

// imported reads an import.
func (s *scope) imported(r *reader, _ int) {
	name := externName(r)
	description := *r
	sort, eq := s.description(r)
	if s.args != nil {
		i, ok := s.args[name]
		if !ok {
			fail(r.pos, "import", "a nested component is not given its import %q", name)
		}
		s.add(sort, i)
		return
	}
	switch {
	case eq != nil:
		s.add(sort, *eq)
	case sort == sortInstance:
		i := item{iface: unversioned(r, name)}
		if i.iface == batchInterface {
			description.byte()
			i.typ = at(&description, s.items[sortType], "type").typ
		}
		s.add(sort, i)
	default:
		s.add(sort, item{name: name})
	}
}

// unversioned cuts the version off an interface's name. Versions of WASI 0.2 only add to those before.
func unversioned(r *reader, name string) string {
	iface, version, _ := strings.Cut(name, "@")
	if strings.HasPrefix(iface, "wasi:") && strings.HasPrefix(version, "0.3.") {
		fail(r.pos, "wasi-0.3", "it imports %s; %s", name, useWASI2)
	}
	return iface
}

// description reads what an import or export is; eq is the type that it equals, if it is one that does.
func (s *scope) description(r *reader) (sort byte, eq *item) {
	sort = r.byte()
	switch sort {
	case sortCore:
		fail(r.pos, "composed", "it imports or exports core modules, which this release does not link")
	case sortType:
		if r.byte() == 0 {
			i := at(r, s.items[sortType], "type")
			return sort, &i
		}
	case sortFunc, sortComponent, sortInstance:
		r.u32()
	default:
		fail(r.pos, "sort", "an import or export of sort 0x%02x is not supported", sort)
	}
	return sort, nil
}

// exported reads an export, which is also an item of its own.
func (s *scope) exported(r *reader, _ int) {
	name := externName(r)
	sort, i := s.item(r)
	if r.byte() == 1 {
		s.description(r)
	}
	s.exports[name] = i
	s.add(sort, i)
}

func sorted(names []string) string {
	slices.Sort(names)
	if more := len(names) - 10; more > 0 {
		names = append(names[:10], "others")
	}
	return strings.Join(names, ", ")
}
