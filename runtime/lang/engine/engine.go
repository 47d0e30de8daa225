// Package engine holds the engines that run functions deployed as source. An engine is a wasi:http component that reads
// a program when it is initialized (see runtime.Program). A revision pins its engine by digest and keeps it until the
// function is deployed again.
//
// Both engines are embedded. `make engine` builds the JavaScript engine with recipe/build.mjs, and patches.go changes it
// when it is unpacked. `make new-python-engine` builds the Python engine with python/build.sh. This package runs nothing
// and starts no goroutines.
package engine

import (
	_ "embed"
	"fmt"
	"path"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/perigee-edge/perigee"
)

// Engine runs the programs of a language.
type Engine struct {
	Language            string
	Version             string         // version of the toolchain that built the engine
	Digest              perigee.Digest // digest of the component
	Size                perigee.Bytes  // size of the component
	compressedComponent []byte         // the zstd-compressed component
	patches             []bytePatch    // applied after unpacking
}

//go:embed javascript.wasm.zst
var javaScriptZstd []byte

//go:embed portable.wasm.zst
var portableJavaScriptDeltaZstd []byte

// Notices lists the third-party code in the engines, with its licences and source locations.
//
//go:embed NOTICES
var Notices string

// JavaScript is the SpiderMonkey-based StarlingMonkey engine from componentize-js.
var JavaScript = &Engine{
	Language:            "JavaScript",
	Version:             "0.23.0",
	Size:                10587292,
	compressedComponent: javaScriptZstd,
	patches:             slices.Concat(heapPatches, returnPatches),
	Digest:              mustDigest(perigee.ParseDigest("b3:0a874966e177e5ac8b5c2d0bc418e639d9db0f241c2b309e8f510df88809d3f3")),
}

// PreviousJavaScript is the engine of releases 0.3 to 0.8. It only has slower calls, so its functions need no new deploy.
var PreviousJavaScript = &Engine{
	Language:            JavaScript.Language,
	Version:             JavaScript.Version,
	Size:                JavaScript.Size,
	compressedComponent: javaScriptZstd,
	patches:             heapPatches,
	Digest:              mustDigest(perigee.ParseDigest("b3:b5a406810243eb7ef779948233b069658bfdd903726a8dc9d3201be92ceb832c")),
}

func mustDigest(d perigee.Digest, err error) perigee.Digest {
	if err != nil {
		panic(err)
	}
	return d
}

// embeddedEngines lists the embedded engines.
var embeddedEngines = []*Engine{JavaScript, PreviousJavaScript, EmbeddedPython}

// Find returns the engine with a digest if it is embedded or selected by PythonEnvVar, and otherwise nil.
func Find(d perigee.Digest) *Engine {
	for _, e := range embeddedEngines {
		if e.Digest == d {
			return e
		}
	}
	if e, err := Python(); err == nil && e.Digest == d {
		return e
	}
	return nil
}

// ForSourceFile returns this release's engine for a source file.
func ForSourceFile(file string) (*Engine, error) {
	if path.Ext(file) == ".py" {
		return Python()
	}
	return JavaScript, nil
}

// Component returns the decompressed and patched WebAssembly component.
func (e *Engine) Component() ([]byte, error) {
	b, err := e.decompress(e.compressedComponent)
	if err != nil {
		return nil, err
	}
	return b, applyPatches(b, e.patches)
}

// PortableJavaScript returns the JavaScript engine without the host call, so that it only imports WASI.
func PortableJavaScript() ([]byte, error) {
	base, err := JavaScript.decompress(javaScriptZstd)
	if err != nil {
		return nil, err
	}
	b, err := JavaScript.decompress(portableJavaScriptDeltaZstd, zstd.WithDecoderDictRaw(0, base))
	if err != nil {
		return nil, err
	}
	return b, applyPatches(b, JavaScript.patches)
}

func (e *Engine) decompress(packed []byte, options ...zstd.DOption) ([]byte, error) {
	r, err := zstd.NewReader(nil, append(options, zstd.WithDecoderConcurrency(1))...)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b, err := r.DecodeAll(packed, make([]byte, 0, e.Size))
	if err != nil {
		return nil, fmt.Errorf("unpack the %s engine: %w", e.Language, err)
	}
	return b, nil
}
