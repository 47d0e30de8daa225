package main

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// guests maps a behaviour to the code of handle_request in a minimal WebAssembly function. All of them import the
// functions listed in imported, in that order.
var guests = map[string]string{
	// responds with "hi" and a newline
	"hello": "\x41\x01\x41\x00\x41\x03\x10\x00" + stop, // write_body(response, 0, 3)
	// responds with "hi", cacheable for ten minutes and tagged "greeting"
	"caches": "\x41\x01\x41\x03\x41\x0d\x41\x10\x41\x0b\x10\x03\x41\x01\x41\x1b\x41\x09\x41\x24\x41\x08\x10\x03\x41\x01\x41\x00\x41\x03\x10\x00" + stop, // set_header_value(response, …), twice; write_body(response, 0, 3)
	// logs "hi" and a newline at level info, and responds with it
	"talks": "\x41\x00\x41\x00\x41\x02\x10\x02\x41\x01\x41\x00\x41\x03\x10\x00" + stop, // log(info, 0, 2); write_body(response, 0, 3)
	// writes 64 KiB twice, so that the headers are sent while it runs
	"streams": "\x41\x01\x41\x00\x41\x80\x80\x04\x10\x00\x41\x01\x41\x00\x41\x80\x80\x04\x10\x00" + stop,
	// hits an unreachable instruction
	"traps": "\x00",
	// never ends
	"loops": "\x03\x40\x0c\x00\x0b" + stop,
	// exits with status 3 before responding
	"exits": "\x41\x03\x10\x01" + stop,
	// writes 64 KiB forever, which exceeds any limit
	"floods": "\x03\x40\x41\x01\x41\x00\x41\x80\x80\x04\x10\x00\x0c\x00\x0b" + stop,
}

const stop = "\x42\x00" // i64.const 0: the response is complete

// writeGuest implements "guest NAME DIR". It creates a function's directory with the module and a manifest. The
// manifest has name and wasm, followed by the lines of DIR.toml if that file exists.
func writeGuest(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 || guests[args[0]] == "" {
		ts.Fatalf("usage: guest hello|caches|talks|streams|traps|loops|exits|floods DIR")
	}
	dir := ts.MkAbs(args[1])
	ts.Check(os.MkdirAll(dir, 0o755))
	ts.Check(os.WriteFile(filepath.Join(dir, "f.wasm"), module(guests[args[0]]), 0o644))
	manifest := "name = \"" + filepath.Base(dir) + "\"\nwasm = \"f.wasm\"\n"
	if more, err := os.ReadFile(dir + ".toml"); err == nil {
		manifest += string(more)
	}
	ts.Check(os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(manifest), 0o644))
}

// module is an http-wasm handler whose handle_request is code.
func module(code string) []byte {
	body := func(code string) string { return sized("\x00" + code + "\x0b") } // no locals
	text := "\x00asm\x01\x00\x00\x00"
	for _, s := range []struct {
		id    byte
		items []string
	}{
		{1, []string{"\x60\x03\x7f\x7f\x7f\x00", "\x60\x01\x7f\x00", "\x60\x00\x01\x7e", "\x60\x02\x7f\x7f\x00", "\x60\x05\x7f\x7f\x7f\x7f\x7f\x00"}},
		{2, []string{sized("http_handler") + sized("write_body") + "\x00\x00", sized("wasi_snapshot_preview1") + sized("proc_exit") + "\x00\x01", sized("http_handler") + sized("log") + "\x00\x00", sized("http_handler") + sized("set_header_value") + "\x00\x04"}},
		{3, []string{"\x02", "\x03"}},
		{5, []string{"\x00\x01"}},
		{7, []string{sized("memory") + "\x02\x00", sized("handle_request") + "\x00\x04", sized("handle_response") + "\x00\x05"}},
		{10, []string{body(code), body("")}},
		{11, []string{"\x00\x41\x00\x0b" + sized("hi\nCache-Controlmax-age=600Cache-Taggreeting")}},
	} {
		text += string(s.id) + sized(string(rune(len(s.items)))+strings.Join(s.items, ""))
	}
	return []byte(text)
}

// sized prefixes s with its length.
func sized(s string) string {
	return string(slices.Concat(binary.AppendUvarint(nil, uint64(len(s))), []byte(s)))
}
