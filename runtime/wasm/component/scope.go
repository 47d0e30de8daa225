package component

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// preambleSize is the size in bytes of the magic number and version that start a component or module.
const preambleSize = 8

// Sorts, the component model's term for the kinds of items.
const (
	sortCore = iota
	sortFunc
	sortValue
	sortType
	sortComponent
	sortInstance
	numSorts
)

// Sorts of core items that wasmbin.Kind does not cover.
const (
	coreSortType     = 0x10
	coreSortModule   = 0x11
	coreSortInstance = 0x12
)

// componentItem is an entry in one of a component's index spaces. Its sort determines which fields are set.
type componentItem struct {
	typ         *typeRef                 // a type, or the type of an imported instance
	iface, name string                   // for host items, the interface and the function or type name
	liftedFunc  *liftedFunc              // a function defined by the component
	component   *nestedComponent         // a component
	exports     map[string]componentItem // exports of a non-host instance
}

// liftedFunc is a core function lifted to a component function, with its optional post-return function.
type liftedFunc struct {
	coreFunc, postReturn *coreDefinition
	async                bool            // it passes its result to task.return
	callback             *coreDefinition // resumes an async function; nil if that blocks instead
}

// nestedComponent is a nested component's body and its enclosing scope.
type nestedComponent struct {
	body  wasmbin.Reader
	outer *componentScope
}

// coreExports holds the exports of a core module instance.
type coreExports map[string]coreExport

type coreExport struct {
	kind wasmbin.Kind
	def  *coreDefinition
}

// componentScope holds the index spaces of a component during instantiation.
type componentScope struct {
	linker            *linker
	outer             *componentScope
	instantiationArgs map[string]componentItem // nil for the root, whose imports come from the host

	itemsBySort    [numSorts][]componentItem
	coreDefsByKind [4][]*coreDefinition // by wasmbin.Kind
	coreModules    []wasmbin.Reader
	coreInstances  []coreExports
	lastType       *typeRef
	exports        map[string]componentItem
}

// instantiate reads the sections of a component and returns its exports.
func (s *componentScope) instantiate(r wasmbin.Reader, depth int) map[string]componentItem {
	if depth > maxNestingDepth {
		panicInvalid(r.Pos, "nesting", "components are nested more than %d deep", maxNestingDepth)
	}
	s.exports = map[string]componentItem{}
	for r.Pos < r.End {
		at := r.Pos
		id := r.Byte()
		c := r.Sub(r.U32())
		switch id {
		case sectionModule:
			s.coreModules = append(s.coreModules, c)
		case sectionComponent:
			if len(c.Data[c.Pos:c.End]) < preambleSize || wasmbin.Sniff(c.Data[c.Pos:c.End]) != wasmbin.Component {
				panicInvalid(at, "component", "a nested component has an unknown version")
			}
			c.Pos += preambleSize
			s.addItem(sortComponent, componentItem{component: &nestedComponent{c, s}})
		case 0, 3: // custom and core type sections are not needed for linking
		default:
			read := map[byte]func(*wasmbin.Reader, int){
				2: s.readCoreInstance, 5: s.readInstance, 6: s.readAlias, 7: s.recordTypeLocation, 8: s.readCanonDef, 10: s.readImport, 11: s.readExport,
			}[id]
			if read == nil {
				panicInvalid(at, "section", "section %d of a component is not supported", id)
			}
			for n := c.Count(); n > 0; n-- {
				s.linker.countItemAgainstLimit()
				read(&c, depth)
			}
			if id == 7 {
				c.Pos = c.End
			}
			if c.Pos != c.End {
				panicInvalid(c.Pos, "section", "section %d has %d unexpected bytes after its content", id, c.End-c.Pos)
			}
		}
	}
	return s.exports
}

func (s *componentScope) addItem(sort byte, i componentItem) {
	s.itemsBySort[sort] = append(s.itemsBySort[sort], i)
}

// readIndexAndLookUp reads an index and returns that element of list, failing if it is out of range.
func readIndexAndLookUp[T any](r *wasmbin.Reader, list []T, kindName string) T {
	i := r.U32()
	if int64(i) >= int64(len(list)) {
		panicInvalid(r.Pos, "index", "%s index %d is out of range (%d defined)", kindName, i, len(list))
	}
	return list[i]
}

// readItem reads a reference to a definition: its sort (function, type, instance and so on) and its index.
func (s *componentScope) readItem(r *wasmbin.Reader) (sort byte, i componentItem) {
	sort = r.Byte()
	if sort == sortCore {
		if kind := r.Byte(); kind != coreSortModule {
			panicInvalid(r.Pos, "sort", "passing a core definition of kind 0x%02x between components is not supported", kind)
		}
		panicInvalid(r.Pos, "composed", "passing core modules between components is not supported")
	}
	if sort >= numSorts || sort == sortValue {
		panicInvalid(r.Pos, "sort", "definitions of kind 0x%02x are not supported in a component", sort)
	}
	return sort, readIndexAndLookUp(r, s.itemsBySort[sort], "item")
}

// readExternName reads the name of an import or export.
func readExternName(r *wasmbin.Reader) string {
	kind := r.Byte()
	name := r.RawName()
	if kind > 2 {
		panicInvalid(r.Pos, "name", "an import or export name has the unknown prefix byte 0x%02x", kind)
	}
	if kind == 2 {
		r.RawName() // skip the version suffix
	}
	return name
}

// readCoreInstance reads a core instance, which either instantiates a module or lists its exports inline.
func (s *componentScope) readCoreInstance(r *wasmbin.Reader, _ int) {
	if r.Byte() == 0 {
		module := readIndexAndLookUp(r, s.coreModules, "core module")
		args := map[string]coreExports{}
		for n := r.Count(); n > 0; n-- {
			name := r.RawName()
			if sort := r.Byte(); sort != coreSortInstance {
				panicInvalid(r.Pos, "sort", "an instantiation argument of a core module has kind 0x%02x, but must be a core instance", sort)
			}
			args[name] = readIndexAndLookUp(r, s.coreInstances, "core instance")
		}
		s.coreInstances = append(s.coreInstances, s.linker.instantiate(module, args))
		return
	}
	made := coreExports{}
	for n := r.Count(); n > 0; n-- {
		s.linker.countItemAgainstLimit()
		name, kind := r.RawName(), r.Byte()
		if int(kind) >= len(s.coreDefsByKind) {
			panicInvalid(r.Pos, "sort", "a core instance has an export of the unsupported kind 0x%02x", kind)
		}
		made[name] = coreExport{wasmbin.Kind(kind), readIndexAndLookUp(r, s.coreDefsByKind[kind], "core item")}
	}
	s.coreInstances = append(s.coreInstances, made)
}

// readInstance reads a component instance, which either instantiates a component or lists its exports inline.
func (s *componentScope) readInstance(r *wasmbin.Reader, depth int) {
	if r.Byte() == 0 {
		c := readIndexAndLookUp(r, s.itemsBySort[sortComponent], "component").component
		args := map[string]componentItem{}
		for n := r.Count(); n > 0; n-- {
			name := r.RawName()
			_, args[name] = s.readItem(r)
		}
		if c == nil {
			panicInvalid(r.Pos, "composed", "instantiating an imported component is not supported")
		}
		inner := &componentScope{linker: s.linker, outer: c.outer, instantiationArgs: args}
		s.addItem(sortInstance, componentItem{exports: inner.instantiate(c.body, depth+1)})
		return
	}
	exports := map[string]componentItem{}
	for n := r.Count(); n > 0; n-- {
		s.linker.countItemAgainstLimit()
		name := readExternName(r)
		_, exports[name] = s.readItem(r)
	}
	s.addItem(sortInstance, componentItem{exports: exports})
}

// readAlias reads an alias of an instance export or of an item in an enclosing component.
func (s *componentScope) readAlias(r *wasmbin.Reader, _ int) {
	sort := r.Byte()
	core := byte(0)
	if sort == sortCore {
		core = r.Byte()
	}
	if sort >= numSorts {
		panicInvalid(r.Pos, "sort", "definitions of kind 0x%02x are not supported in a component", sort)
	}
	switch target := r.Byte(); {
	case target == 0:
		from := readIndexAndLookUp(r, s.itemsBySort[sortInstance], "instance")
		name := r.RawName()
		if from.exports == nil {
			s.addItem(sort, componentItem{iface: providingInterface(from.iface, name), name: s.hostImportName(r, from, name)})
			return
		}
		i, ok := from.exports[name]
		if !ok {
			panicInvalid(r.Pos, "alias", "an instance has no export %q", name)
		}
		s.addItem(sort, i)
	case target == 1 && int(core) < len(s.coreDefsByKind):
		from := readIndexAndLookUp(r, s.coreInstances, "core instance")
		name := r.RawName()
		e, ok := from[name]
		if !ok || e.kind != wasmbin.Kind(core) {
			panicInvalid(r.Pos, "alias", "a core instance has no %s %q", wasmbin.Kind(core), name)
		}
		s.coreDefsByKind[core] = append(s.coreDefsByKind[core], e.def)
	case target == 2:
		from := s
		for n := r.U32(); n > 0; n-- {
			if from = from.outer; from == nil {
				panicInvalid(r.Pos, "alias", "an outer alias refers beyond the root component")
			}
		}
		switch {
		case sort == sortCore && core == coreSortModule:
			s.coreModules = append(s.coreModules, readIndexAndLookUp(r, from.coreModules, "core module"))
		case sort == sortCore && core == coreSortType:
			r.U32()
		default:
			s.addItem(sort, readIndexAndLookUp(r, from.itemsBySort[sort], "item"))
		}
	default:
		panicInvalid(r.Pos, "alias", "aliases of core definitions of kind 0x%02x are not supported", core)
	}
}

// recordTypeLocation records the location of a type. The reader stays at the start of the section, which the caller
// skips.
func (s *componentScope) recordTypeLocation(r *wasmbin.Reader, _ int) {
	ref := &typeRef{section: *r}
	if s.lastType != nil && s.lastType.section.Pos == r.Pos {
		ref.index = s.lastType.index + 1
	}
	s.lastType = ref
	s.addItem(sortType, componentItem{typ: ref})
}

func (s *componentScope) readImport(r *wasmbin.Reader, _ int) {
	name := readExternName(r)
	description := *r
	sort, eq := s.readExternDesc(r)
	if s.instantiationArgs != nil {
		i, ok := s.instantiationArgs[name]
		if !ok {
			panicInvalid(r.Pos, "import", "unresolved import %q in a nested component", name)
		}
		s.addItem(sort, i)
		return
	}
	switch {
	case eq != nil:
		s.addItem(sort, *eq)
	case sort == sortInstance:
		i := componentItem{iface: stripVersion(r, name)}
		if i.iface == batchInterface {
			description.Byte()
			i.typ = readIndexAndLookUp(&description, s.itemsBySort[sortType], "type").typ
		}
		s.addItem(sort, i)
	default:
		s.addItem(sort, componentItem{name: name})
	}
}

// stripVersion removes the part of an interface's version that does not affect compatibility. WASI 0.2.x versions are
// backward compatible, and so are the minor versions of Spin's interfaces.
func stripVersion(r *wasmbin.Reader, name string) string {
	iface, version, hasVersion := strings.Cut(name, "@")
	isSpin := strings.HasPrefix(iface, "spin:") || strings.HasPrefix(iface, "fermyon:")

	switch {
	case isWASI3(r.Pos, name):
		return iface + WASI3Suffix
	case name == draftStoreInterface:
		return name
	case isSpin && hasVersion:
		major, _, _ := strings.Cut(version, ".")
		return iface + "@" + major
	}
	return iface
}

// draftStoreInterface differs from draft2 only in the cursor of list-keys.
const draftStoreInterface = "wasi:keyvalue/store@0.2.0-draft"

// providingInterface returns the interface in which the host has an item of an imported one.
func providingInterface(iface, name string) string {
	if iface == draftStoreInterface && name != "[method]bucket.list-keys" {
		return "wasi:keyvalue/store"
	}
	return iface
}

// readExternDesc reads the descriptor of an import or export. eq is set for a type with an equality bound.
func (s *componentScope) readExternDesc(r *wasmbin.Reader) (sort byte, eq *componentItem) {
	sort = r.Byte()
	switch sort {
	case sortCore:
		panicInvalid(r.Pos, "composed", "importing or exporting core modules is not supported")
	case sortType:
		if r.Byte() == 0 {
			i := readIndexAndLookUp(r, s.itemsBySort[sortType], "type")
			return sort, &i
		}
	case sortFunc, sortComponent, sortInstance:
		r.U32()
	default:
		panicInvalid(r.Pos, "sort", "imports and exports of kind 0x%02x are not supported", sort)
	}
	return sort, nil
}

// readExport reads an export, which also adds an entry to the index space.
func (s *componentScope) readExport(r *wasmbin.Reader, _ int) {
	name := readExternName(r)
	sort, i := s.readItem(r)
	if r.Byte() == 1 {
		s.readExternDesc(r)
	}
	s.exports[name] = i
	s.addItem(sort, i)
}

func formatNameList(names []string) string {
	slices.Sort(names)
	if more := len(names) - 10; more > 0 {
		names = append(names[:10], "others")
	}
	return strings.Join(names, ", ")
}
