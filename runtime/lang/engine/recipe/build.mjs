// Builds the JavaScript engine from the StarlingMonkey binary in componentize-js. `make engine` copies this folder,
// installs the locked packages and runs: node build.mjs WIT_FILE OUTPUT_FOLDER
//
// It writes two components around the same core module:
//
//   javascript.wasm.zst  imports perigee:engine/host#call, through which programs reach the host services.
//   portable.wasm.zst    has a stub in place of that import, for `perigee build`. It is a delta against the first.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

const [witFile, output] = process.argv.slice(2);
const lib = './node_modules/@bytecodealliance/componentize-js/lib/';
const run = (program, ...args) => execFileSync(program, args, { stdio: 'inherit' });
const jco = (...args) => run('node_modules/.bin/jco', ...args);

const wit =
  readFileSync(witFile, 'utf8').replace('world service {', 'world service {\n  import perigee:engine/host;') +
  '\npackage perigee:engine { interface host { call: func(step: u32, address: u32, length: u32) -> u32; } }\n';
const { splicer } = await import(lib + 'spidermonkey-embedding-splicer.js');
const features = ['stdio', 'random', 'clocks', 'http', 'fetch-event'];
const embedding = readFileSync(lib + 'starlingmonkey_embedding.wasm');
const { wasm, imports } = splicer.spliceBindings(embedding, features, wit, undefined, 'service', false);
if (imports[0][1] !== 'call') throw new Error('the host call must be the first import, because the runtime binds IMPORT0');
writeFileSync('core.wasm', wasm);

writeFileSync('stub.wat', '(module (func (export "call") (param i32 i32 i32) (result i32) unreachable))');
jco('parse', 'stub.wat', '-o', 'stub.wasm');
jco('new', 'core.wasm', '--wasi-reactor', '-o', 'javascript.wasm');
jco('new', 'core.wasm', '--wasi-reactor', '--adapt', 'perigee:engine/host=stub.wasm', '-o', 'portable.wasm');

run('zstd', '-q', '-f', '--ultra', '-22', 'javascript.wasm', '-o', join(output, 'javascript.wasm.zst'));
run('zstd', '-q', '-f', '-9', '--patch-from', 'javascript.wasm', 'portable.wasm', '-o', join(output, 'portable.wasm.zst'));
