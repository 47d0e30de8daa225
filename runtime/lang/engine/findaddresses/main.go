// Command findaddresses prints the entry of engine.JavaScriptAddresses for a JavaScript engine.
//
//	go run ./runtime/lang/engine/findaddresses bin/engine/javascript.wasm
//
// The engine has no symbols. The command finds a class through its name in the data, and a variable through the
// instructions that use it, whose addresses, offsets and indexes may differ between builds.
package main

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// These regular expressions match instructions in a hexadecimal dump with a space after each byte.
const (
	number   = `(?:[89a-f]. )*[0-7]. ` // LEB128
	address  = `41 (` + number + `)`   // i32.const
	constant = `41 ` + number
	call     = `10 ` + number
	load     = `28 02 ` + number
	store8   = `3a 00 ` + number
	getLocal = `20 ` + number
	setLocal = `21 ` + number
	teeLocal = `22 ` + number
	block    = `02 40 `
	ifTrue   = `04 40 `
	equal    = `46 `
)

const (
	// getMemBuffer matches `if (sbrk(0) == bufferLength) result = bufferRoot` in componentize-js's GetMemBuffer.
	getMemBuffer = block + `41 00 ` + call + address + load + equal + ifTrue + address + load + setLocal + `0c 01 `
	// engineAbort matches StarlingMonkey's Engine::abort. It sets the state, checks the context for an exception, and later
	// asks for the size of the Set of rejections.
	engineAbort = store8 + constant + load + setLocal + block + address + load + teeLocal + load +
		`(?:.. ){1,400}?` + `0b ` + getLocal + address + call + ifTrue
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: findaddresses COMPONENT")
	}
	component, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	a, err := findAddresses(component)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("{Context: %d, RejectedRoot: %d, SetClass: %d, BufferRoot: %d, BufferLength: %d},\n", a.Context, a.RejectedRoot, a.SetClass, a.BufferRoot, a.BufferLength)
}

func findAddresses(component []byte) (a engine.Addresses, err error) {
	const moduleSection, codeSection, dataSection = 1, 10, 11
	module := largestSection(component, moduleSection)
	code := fmt.Sprintf("% x ", largestSection(module, codeSection))
	a.SetClass, err = findClass(initialMemory(largestSection(module, dataSection)), code, "Set")
	err = errors.Join(err,
		matchOnce(code, "GetMemBuffer", getMemBuffer, &a.BufferLength, &a.BufferRoot),
		matchOnce(code, "Engine::abort", engineAbort, &a.Context, &a.RejectedRoot))
	return a, err
}

// matchOnce stores the addresses in the only match of a pattern.
func matchOnce(code, function, pattern string, addresses ...*uint32) error {
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(code, -1)
	if len(matches) != 1 {
		return fmt.Errorf("the pattern for %s matches %d times: compare it with the source of that function", function, len(matches))
	}
	for i, to := range addresses {
		*to = decodeAddress(matches[0][i+1])
	}
	return nil
}

func decodeAddress(dump string) uint32 {
	b, _ := hex.DecodeString(strings.ReplaceAll(dump, " ", ""))
	v, _ := binary.Uvarint(b)
	return uint32(v)
}

// findClass returns the address of a JSClass. The code compares it with an object's class, and it begins with its name.
func findClass(memory []byte, code, name string) (uint32, error) {
	var found []uint32
	for _, m := range regexp.MustCompile(`28 02 00 28 02 00 28 02 00 `+address+equal).FindAllStringSubmatch(code, -1) {
		class := decodeAddress(m[1])
		if int(class)+4 > len(memory) || slices.Contains(found, class) {
			continue
		}
		if at := int(binary.LittleEndian.Uint32(memory[class:])); at+len(name) < len(memory) && string(memory[at:][:len(name)+1]) == name+"\x00" {
			found = append(found, class)
		}
	}
	if len(found) != 1 {
		return 0, fmt.Errorf("found %d classes named %s: check that JSClass still begins with its name", len(found), name)
	}
	return found[0], nil
}

// largestSection returns the content of the largest section of a kind in a component or module.
func largestSection(b []byte, id byte) (largest []byte) {
	const headerSize = 8
	for r := (wasmbin.Reader{Data: b, Pos: headerSize, End: len(b)}); r.Pos < r.End; {
		if kind, content := r.Byte(), r.Bytes(r.U32()); kind == id && len(content) > len(largest) {
			largest = content
		}
	}
	return largest
}

// initialMemory applies a section of active data segments.
func initialMemory(section []byte) (memory []byte) {
	r := wasmbin.Reader{Data: section, End: len(section)}
	for range r.Count() {
		r.Bytes(2) // the mode, and i32.const
		at := int(r.U32())
		r.Byte() // end
		content := r.Bytes(r.U32())
		memory = append(memory, make([]byte, max(0, at+len(content)-len(memory)))...)
		copy(memory[at:], content)
	}
	return memory
}
