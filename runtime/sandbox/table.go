package sandbox

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
)

// wazero fills a new instance's function tables by evaluating an expression and making three allocations for each element.
// For a language engine, that takes longer than a request. Only the first instance of some code is therefore filled by
// wazero, and later ones get a copy. wazero has no API for this, so its fields are reached by reflection. If they are not
// as expected, wazero fills every table, and a test fails.

// minCopiedElements is the size below which a table is not worth copying.
const minCopiedElements = 256

// tableEntry has the layout of wazero's functionInstance, to which the elements of a table point. It hides its pointers
// from the garbage collector, because the instance keeps their targets alive.
type tableEntry struct {
	code, context uintptr
	typeID, index uint32
}

// tableTemplate describes the initial function tables of all instances of a mappedCode.
type tableTemplate struct {
	mu    sync.Mutex  // held while the first instance is created
	taken atomic.Bool // the fields below are final; they are empty if wazero fills the tables

	entries  []tableEntry // of the module's own functions
	slots    []tableSlot  // the element that points to each entry
	imported []importedElement
}

// tableSlot is the position of an element.
type tableSlot struct{ table, index uint32 }

// importedElement refers to an imported function, whose entry is part of the instance's context.
type importedElement struct {
	slot   tableSlot
	offset uintptr
}

// instantiate creates an instance of the code. The caller must keep entries reachable for as long as the instance can run.
func (c *mappedCode) instantiate(ctx context.Context, r wazero.Runtime) (mod api.Module, entries []tableEntry, err error) {
	t := &c.table
	if !t.taken.Load() {
		t.mu.Lock()
		defer t.mu.Unlock()
	}
	mod, err = r.InstantiateModule(ctx, c.CompiledModule, moduleConfig())
	switch {
	case err != nil:
		return nil, nil, err
	case !t.taken.Load():
		t.takeFrom(mod)
		t.taken.Store(true)
	case len(t.entries) > 0:
		entries = t.fill(mod)
	}
	return mod, entries, nil
}

// takeFrom records the tables of an instance that has not run, and removes the elements from its decoded module.
func (t *tableTemplate) takeFrom(mod api.Module) {
	instance := reflect.ValueOf(mod)
	functions, start := fieldAt(instance, "Engine", "localFunctionInstances"), fieldAt(instance, "Source", "StartSection")
	worthCopying := holdsTableEntries(functions) && functions.Len() >= minCopiedElements
	mayHaveStartFunction := start.Kind() != reflect.Pointer || !start.IsNil()
	if !worthCopying || mayHaveStartFunction {
		return
	}

	segments, ok := activeSegments(instance)
	if !ok {
		return
	}
	if !t.record(instance, functions) {
		t.entries, t.slots, t.imported = nil, nil, nil
		return
	}

	for _, elements := range segments {
		elements.SetZero()
	}
}

// activeSegments returns the element lists that wazero writes to the tables of a new instance.
func activeSegments(instance reflect.Value) (lists []reflect.Value, ok bool) {
	const modeActive = 0
	segments := fieldAt(instance, "Source", "ElementSection")
	if segments.Kind() != reflect.Slice {
		return nil, false
	}
	for n := range segments.Len() {
		mode, elements := fieldAt(segments.Index(n), "Mode"), fieldAt(segments.Index(n), "Init")
		if !mode.CanUint() || !elements.CanSet() {
			return nil, false
		}
		if mode.Uint() == modeActive {
			lists = append(lists, elements)
		}
	}
	return lists, true
}

// record fills the template from an instance and the entries of its functions. It reports whether it knew every element.
func (t *tableTemplate) record(instance, functions reflect.Value) bool {
	tables, context, ok := tablesOf(instance)
	opaque := fieldAt(instance, "Engine", "opaque")
	if !ok || opaque.Kind() != reflect.Slice {
		return false
	}
	own := make(map[uintptr]*tableEntry, functions.Len())
	for n := range functions.Len() {
		f := functions.Index(n)
		own[f.Pointer()] = (*tableEntry)(f.UnsafePointer())
	}
	for n, table := range tables {
		for index, element := range table {
			slot, entry := tableSlot{uint32(n), uint32(index)}, own[element]
			switch {
			case element == 0:
			case entry != nil && entry.context == context:
				t.entries, t.slots = append(t.entries, *entry), append(t.slots, slot)
			case element-context < uintptr(opaque.Len()):
				t.imported = append(t.imported, importedElement{slot, element - context})
			default:
				return false
			}
		}
	}
	return len(t.entries) > 0
}

// fill writes the elements of a new instance's tables, and returns the entries that they point to.
func (t *tableTemplate) fill(mod api.Module) []tableEntry {
	tables, context, _ := tablesOf(reflect.ValueOf(mod)) // it has succeeded for the first instance
	for _, table := range tables {
		clear(table) // a table may have an initial value
	}
	entries := slices.Clone(t.entries)
	for n, slot := range t.slots {
		entries[n].context = context
		tables[slot.table][slot.index] = uintptr(unsafe.Pointer(&entries[n]))
	}
	for _, e := range t.imported {
		tables[e.slot.table][e.slot.index] = context + e.offset
	}
	return entries
}

// tablesOf returns the elements of an instance's tables, and the address of the context that its functions run with. It
// fails if the instance imports a table, whose elements belong to another.
func tablesOf(instance reflect.Value) (tables [][]uintptr, context uintptr, ok bool) {
	list, imports := fieldAt(instance, "Tables"), fieldAt(instance, "Source", "ImportTableCount")
	opaque := fieldAt(instance, "Engine", "opaquePtr")
	knownLayout := list.Kind() == reflect.Slice && imports.CanUint() && opaque.Kind() == reflect.Pointer
	if !knownLayout || imports.Uint() > 0 {
		return nil, 0, false
	}

	for n := range list.Len() {
		elements := fieldAt(list.Index(n), "References")
		if !elements.IsValid() || !elements.CanInterface() || elements.Type() != reflect.TypeFor[[]uintptr]() {
			return nil, 0, false
		}
		tables = append(tables, elements.Interface().([]uintptr))
	}
	return tables, opaque.Pointer(), true
}

// holdsTableEntries reports whether v is a slice of pointers to structs with the layout of tableEntry.
func holdsTableEntries(v reflect.Value) bool {
	if v.Kind() != reflect.Slice || v.Type().Elem().Kind() != reflect.Pointer {
		return false
	}
	theirs, ours := v.Type().Elem().Elem(), reflect.TypeFor[tableEntry]()
	if theirs.Kind() != reflect.Struct || theirs.Size() != ours.Size() || theirs.NumField() != ours.NumField() {
		return false
	}
	for n, name := range []string{"executable", "moduleContextOpaquePtr", "typeID", "indexInModule"} {
		if f := theirs.Field(n); f.Name != name || f.Offset != ours.Field(n).Offset {
			return false
		}
	}
	return true
}

// fieldAt follows a path of field names through pointers and interfaces. It returns the zero Value if a field is missing.
func fieldAt(v reflect.Value, path ...string) reflect.Value {
	for _, name := range path {
		for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
			v = v.Elem()
		}
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		v = v.FieldByName(name)
	}
	return v
}
