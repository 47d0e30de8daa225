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

// item is an entry in one of a component's index spaces. Its sort determines which fields are set.
type item struct {
	typ         *typeRef        // a type, or the type of an imported instance
	iface, name string          // for host items, the interface and the function or type name
	lift        *lifted         // a function defined by the component
	component   *definition     // a component
	exports     map[string]item // exports of a non-host instance
}

// lifted is a core function lifted to a component function, with its optional post-return function.
type lifted struct{ core, post *def }

// definition is a nested component's body and its enclosing scope.
type definition struct {
	body  reader
	outer *scope
}

// instance holds the exports of a core module instance.
type instance map[string]export

type export struct {
	kind wasmbin.Kind
	def  *def
}

// scope holds the index spaces of a component during instantiation.
type scope struct {
	linker *linker
	outer  *scope
	args   map[string]item // nil for the root, whose imports come from the host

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
		case 0, 3: // custom and core type sections are not needed for linking
		default:
			read := map[byte]func(*reader, int){
				2: s.coreInstance, 5: s.instance, 6: s.alias, 7: s.types, 8: s.canon, 10: s.imported, 11: s.exported,
			}[id]
			if read == nil {
				fail(at, "section", "section %d of a component is not supported", id)
			}
			for n := c.count(); n > 0; n-- {
				s.linker.countItem()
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

// at reads an index and returns that element of list, failing if it is out of range.
func at[T any](r *reader, list []T, what string) T {
	i := r.u32()
	if int64(i) >= int64(len(list)) {
		fail(r.pos, "index", "%s index %d is out of range (%d defined)", what, i, len(list))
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
		fail(r.pos, "composed", "passing core modules between components is not supported")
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

// coreInstance reads a core instance, which either instantiates a module or lists its exports inline.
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
		s.linker.countItem()
		name, kind := r.name(), r.byte()
		if int(kind) >= len(s.core) {
			fail(r.pos, "sort", "a core instance exports an item of sort 0x%02x", kind)
		}
		made[name] = export{wasmbin.Kind(kind), at(r, s.core[kind], "core item")}
	}
	s.instances = append(s.instances, made)
}

// instance reads a component instance, which either instantiates a component or lists its exports inline.
func (s *scope) instance(r *reader, depth int) {
	if r.byte() == 0 {
		c := at(r, s.items[sortComponent], "component").component
		args := map[string]item{}
		for n := r.count(); n > 0; n-- {
			name := r.name()
			_, args[name] = s.item(r)
		}
		if c == nil {
			fail(r.pos, "composed", "instantiating an imported component is not supported")
		}
		inner := &scope{linker: s.linker, outer: c.outer, args: args}
		s.add(sortInstance, item{exports: inner.instantiate(c.body, depth+1)})
		return
	}
	exports := map[string]item{}
	for n := r.count(); n > 0; n-- {
		s.linker.countItem()
		name := externName(r)
		_, exports[name] = s.item(r)
	}
	s.add(sortInstance, item{exports: exports})
}

// alias reads an alias of an instance export or of an item in an enclosing component.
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
				fail(r.pos, "alias", "an outer alias refers beyond the root component")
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
			fail(r.pos, "import", "unresolved import %q in a nested component", name)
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

// unversioned strips the version from an interface name. WASI 0.2.x versions are backward compatible.
func unversioned(r *reader, name string) string {
	iface, version, _ := strings.Cut(name, "@")
	if strings.HasPrefix(iface, "wasi:") && strings.HasPrefix(version, "0.3.") {
		fail(r.pos, "wasi-0.3", "the component imports %s; %s", name, useWASI2)
	}
	return iface
}

// description reads the descriptor of an import or export. eq is set for a type with an equality bound.
func (s *scope) description(r *reader) (sort byte, eq *item) {
	sort = r.byte()
	switch sort {
	case sortCore:
		fail(r.pos, "composed", "importing or exporting core modules is not supported")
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

// exported reads an export, which also adds an entry to the index space.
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
