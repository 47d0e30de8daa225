// Package lang holds the runtime libraries that run inside JavaScript and Python guests. They implement the APIs of
// Node.js, Workers, WSGI and the other supported platforms on top of the host's services. The bundler copies them into
// each bundle, so a change reaches a function when it is redeployed.
//
// The interpreters that run these libraries are in package engine.
package lang

import "embed"

// JavaScript holds the JavaScript layer: Perigee's TypeScript modules in js, and the npm packages that `make js-modules`
// bundles in modules/npm.
//
//go:embed js modules/npm
var JavaScript embed.FS

// UnicodeProperties is the gzip-compressed table of Unicode properties for regular expressions, with one property per line.
//
//go:embed modules/unicode.txt.gz
var UnicodeProperties []byte

// Python holds the Python layer: runtime.py, which the engine runs, and the packages that it imports.
//
//go:embed python/runtime.py python/perigee/*.py all:python/_perigee
var Python embed.FS

// PythonCompiler is the program that compiles Python sources to bytecode.
//
//go:embed python/compile.py
var PythonCompiler []byte

// CPython holds the modules that the package perigee needs outside a function.
//
//go:embed python/cpython/*.py
var CPython embed.FS
