package component

import (
	"bytes"
	"crypto/sha256"
	"hash"
	"slices"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Outline returns a copy of a component with its function bodies replaced by traps. Linking the outline is much faster
// than linking b, and gives the same imports, exports, globals, function names and initial memory.
//
// code is a digest of everything that determines the linked code. If two components have the same digest and their
// linked outlines differ only in data, then so do their full linked modules. This is the case for two programs built by
// one toolchain. Errors have type *wasmbin.Error.
func Outline(b []byte) (outline []byte, code [sha256.Size]byte, err error) {
	defer recoverError(&err)
	o := outliner{sha256.New()}
	outline = o.buildOutline(wasmbin.Reader{Data: b, End: len(b)}, false, 0)
	o.codeHash.Sum(code[:0])
	return outline, code, nil
}

// Imports returns the host functions that a component imports, sorted and in the form of Linked.MissingImports. It
// returns nil for a file that Link rejects.
func Imports(b []byte) []string {
	if wasmbin.Sniff(b) != wasmbin.Component {
		return nil
	}
	outline, _, err := Outline(b)
	if err != nil {
		return nil
	}
	linked, err := Link(outline, func(string, string) bool { return false })
	if err != nil {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(linked.MissingImports)))
}

type outliner struct{ codeHash hash.Hash }

// hashSection adds a section to the digest, prefixed by its ID and length to keep the encoding unambiguous.
func (o outliner) hashSection(id byte, b []byte) {
	e := wasmbin.Encoder{id}
	e.U32(uint32(len(b)))
	o.codeHash.Write(e)
	o.codeHash.Write(b)
}

// buildOutline returns the outline of a component or core module.
func (o outliner) buildOutline(r wasmbin.Reader, core bool, depth int) wasmbin.Encoder {
	if depth > maxNestingDepth+1 {
		panicInvalid(r.Pos, "nesting", "components are nested more than %d deep", maxNestingDepth)
	}
	out := wasmbin.Encoder(bytes.Clone(r.Bytes(preambleSize)))
	for r.Pos < r.End {
		id := r.Byte()
		c := r.Sub(r.U32())
		content := wasmbin.Encoder(c.Data[c.Pos:c.End])
		switch {
		case core && id == wasmbin.SectionCustom && isNameSection(c): // names do not affect the code
		case id == wasmbin.SectionCustom:
			continue
		case !core && (id == sectionModule || id == sectionComponent):
			o.hashSection(id, nil)
			content = o.buildOutline(c, id == sectionModule, depth+1)
			o.hashSection(wasmbin.SectionCustom, nil) // marks the end of the nested item
		case core && id == wasmbin.SectionCode:
			o.hashSection(id, content)
			content = replaceBodiesWithTraps(c)
		case core && (id == wasmbin.SectionGlobal || id == wasmbin.SectionMemory): // their types need no hashing, because they also appear in the linked outline
			n := c.U32()
			o.hashSection(id, wasmbin.Encoder{byte(n), byte(n >> 8), byte(n >> 16), byte(n >> 24)})
		case core && (id == wasmbin.SectionData || id == wasmbin.SectionDataCount):
		default:
			o.hashSection(id, content)
		}
		out = append(out, id)
		out.U32(uint32(len(content)))
		out = append(out, content...)
	}
	return out
}

// IDs of the sections that hold nested modules and components.
const (
	sectionModule    = 1
	sectionComponent = 4
)

// replaceBodiesWithTraps replaces function bodies with traps, except for the stub bodies that Link recognizes.
func replaceBodiesWithTraps(r wasmbin.Reader) (out wasmbin.Encoder) {
	n := r.Count()
	out.U32(uint32(n))
	for range n {
		body := r.Bytes(r.U32())
		if !bytes.Equal(body, trapBody) && !bytes.Equal(body, emptyBody) {
			body = []byte{0, opNop, opUnreachable, opEnd}
		}
		out.U32(uint32(len(body)))
		out = append(out, body...)
	}
	return out
}

// recoverError converts a panic raised by panicInvalid into an error.
func recoverError(err *error) {
	switch e := recover().(type) {
	case nil:
	case *wasmbin.Error:
		*err = e
	default:
		panic(e)
	}
}
