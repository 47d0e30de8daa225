package component

import (
	"bytes"
	"crypto/sha256"
	"hash"

	"github.com/perigee-edge/perigee/internal/wasm/wasmbin"
)

// Outline returns a copy of a component with its function bodies replaced by traps. Linking the outline is much faster
// than linking b, and gives the same imports, exports, globals and initial memory.
//
// code is a digest of everything that determines the linked code. If two components have the same digest and their
// linked outlines differ only in data, then so do their full linked modules. This is the case for two programs built by
// one toolchain. Errors have type *wasmbin.Error.
func Outline(b []byte) (outline []byte, code [sha256.Size]byte, err error) {
	defer recoverError(&err)
	o := outliner{sha256.New()}
	outline = o.buildOutline(reader{b: b, end: len(b)}, false, 0)
	o.codeHash.Sum(code[:0])
	return outline, code, nil
}

type outliner struct{ codeHash hash.Hash }

// hashSection adds a section to the digest, prefixed by its ID and length to keep the encoding unambiguous.
func (o outliner) hashSection(id byte, b []byte) {
	e := encoder{id}
	e.u32(uint32(len(b)))
	o.codeHash.Write(e)
	o.codeHash.Write(b)
}

// buildOutline returns the outline of a component or core module.
func (o outliner) buildOutline(r reader, core bool, depth int) encoder {
	if depth > maxNestingDepth+1 {
		panicInvalid(r.pos, "nesting", "components are nested more than %d deep", maxNestingDepth)
	}
	out := encoder(bytes.Clone(r.bytes(preambleSize)))
	for r.pos < r.end {
		id := r.byte()
		c := r.subReader(int(r.u32()))
		content := encoder(c.b[c.pos:c.end])
		switch {
		case id == secCustom:
			continue
		case !core && (id == sectionModule || id == sectionComponent):
			o.hashSection(id, nil)
			content = o.buildOutline(c, id == sectionModule, depth+1)
			o.hashSection(secCustom, nil) // marks the end of the nested item
		case core && id == secCode:
			o.hashSection(id, content)
			content = replaceBodiesWithTraps(c)
		case core && (id == secGlobal || id == secMemory): // their types need no hashing, because they also appear in the linked outline
			n := c.u32()
			o.hashSection(id, encoder{byte(n), byte(n >> 8), byte(n >> 16), byte(n >> 24)})
		case core && (id == secData || id == secDataCount):
		default:
			o.hashSection(id, content)
		}
		out = append(out, id)
		out.u32(uint32(len(content)))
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
func replaceBodiesWithTraps(r reader) (out encoder) {
	n := r.readCount()
	out.u32(uint32(n))
	for range n {
		body := r.bytes(int(r.u32()))
		if !bytes.Equal(body, trapBody) && !bytes.Equal(body, emptyBody) {
			body = []byte{0, opNop, opUnreachable, opEnd}
		}
		out.u32(uint32(len(body)))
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
