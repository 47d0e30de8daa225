package wasihttp

import (
	"context"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// caller calls host functions as a guest with the given memory would.
type caller struct {
	*Call
	t *testing.T
}

func newCaller(t *testing.T, c Config) *caller {
	ctx := t.Context()
	r := wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigInterpreter())
	t.Cleanup(func() { _ = r.Close(context.Background()) })
	var m wasmtest.Module
	m.Memory(4, 0)
	next := m.Global(64 << 10)
	m.Export("cabi_realloc", 0, m.Func("iiii:i", 0, 0x23, next, 0x23, next, 0x20, 3, 0x6a, wasmtest.Const(7), 0x6a, wasmtest.Const(-8), 0x71, 0x24, next))
	mod, err := r.Instantiate(ctx, m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	c.Function = mod.ExportedFunction
	call := NewCall(&abi.Exchange{Await: func(f func()) { f() }, Limits: abi.Limits{HeaderBytes: 1 << 10}}, c)
	call.ctx, call.mod = ctx, mod
	return &caller{call, t}
}

// The addresses of texts and results in the memory.
const (
	text   = 1024
	result = 2048
)

// call calls a function of an interface. A string becomes two arguments, and the last argument is the result's address.
func (c *caller) call(iface, name string, args ...any) {
	c.t.Helper()
	var p []uint64
	at := uint64(text)
	for _, a := range args {
		switch a := a.(type) {
		case int:
			p = append(p, uint64(a))
		case string:
			copy(c.Read(c.mod, uint32(at), uint32(len(a))), a)
			p = append(p, at, uint64(len(a)))
			at += 128
		}
	}
	for _, f := range functionsByInterface[iface] {
		if f.name == name {
			if params, _, _ := strings.Cut(f.sig, ":"); len(params) != len(p)+1 {
				c.t.Fatalf("%s has %d parameters and gets %d", name, len(params), len(p)+1)
			}
			f.run(c.Call, append(p, result))
			return
		}
	}
	c.t.Fatalf("there is no %s", name)
}

// answered returns the result's error flag and the byte at an offset of the result.
func (c *caller) answered(at uint64) (failed bool, value byte) {
	b := c.Read(c.mod, result, 64)
	return b[0] == 1, b[at]
}

// Files in /tmp last until the end of the request.
func TestBundleIsReadOnlyAndTmpIsWritable(t *testing.T) {
	const files, streams = "wasi:filesystem/types", "wasi:io/streams"
	c := newCaller(t, Config{
		Files: fstest.MapFS{"d/a.txt": {Data: []byte("file a")}},
		Temp:  func(int64) bool { return true },
	})
	c.call("wasi:filesystem/preopens", "get-directories")
	const root = 1
	open := func(name string, flags, access int) int {
		t.Helper()
		c.call(files, "[method]descriptor.open-at", root, 0, name, flags, access)
		if failed, code := c.answered(4); failed {
			return -int(code)
		}
		return int(c.getUint32(result + 4))
	}
	read := func(file int) string {
		t.Helper()
		c.call(files, "[method]descriptor.read", file, 100, 0)
		if failed, code := c.answered(4); failed {
			t.Fatalf("read: error %d", code)
		}
		return c.readString(c.getUint32(result+4), c.getUint32(result+8))
	}
	for _, tt := range []struct {
		name          string
		flags, access int
		want          int
	}{
		{"nothing", 0, descriptorFlagRead, -20},
		{"../x", 0, descriptorFlagRead, -31},
		{"/d/a.txt", 0, descriptorFlagRead, -31},
		{"d/a.txt", openDirectory, descriptorFlagRead, -24},
		{"d/a.txt", 0, descriptorFlagWrite, -33},
		{"d/new", openCreate, descriptorFlagWrite, -33},
		{"tmp/x/new", openCreate, descriptorFlagWrite, -20},
	} {
		if got := open(tt.name, tt.flags, tt.access); got != tt.want {
			t.Errorf("open %s: %d; want %d", tt.name, got, tt.want)
		}
	}
	if got := read(open("d/a.txt", 0, descriptorFlagRead)); got != "file a" {
		t.Errorf("a.txt has %q", got)
	}
	made := open("tmp/new", openCreate|openExclusive, descriptorFlagWrite)
	if made < 0 {
		t.Fatalf("create in /tmp: error %d", -made)
	}
	c.call(files, "[method]descriptor.append-via-stream", made)
	stream := int(c.getUint32(result + 4))
	c.call(streams, "[method]output-stream.blocking-write-and-flush", stream, "one, ")
	c.call(streams, "[method]output-stream.blocking-write-and-flush", stream, "two")
	c.call(files, "[method]descriptor.rename-at", root, "tmp/new", root, "tmp/old")
	if got := read(open("tmp/old", 0, descriptorFlagRead)); got != "one, two" {
		t.Errorf("the new file has %q", got)
	}
	c.call(files, "[method]descriptor.unlink-file-at", root, "tmp/old")
	if got := open("tmp/old", 0, descriptorFlagRead); got != -20 {
		t.Errorf("a removed file opens: %d", got)
	}
	c.call(files, "[method]descriptor.unlink-file-at", root, "d/a.txt")
	if failed, code := c.answered(1); !failed || code != 33 {
		t.Errorf("remove a file of the bundle: %v %d", failed, code)
	}
}
