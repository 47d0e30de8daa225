// The engine cannot run WebAssembly. Some packages start to compile a module while they load, and never use the result. As
// on Workers, that must not stop the program. The bundler replaces WebAssembly.NAME with perigeeWebAssembly.NAME. The
// global itself stays undefined, so packages that test for it use their JavaScript fallback.
//perigee:provides perigeeWebAssembly

class CompileError extends Error {
  override name = 'CompileError';
}

function refuse(): never {
  const isBesideV8 = 'perigeeDeferFailure' in globalThis; // runtime/load-failures.ts
  if (isBesideV8) throw new CompileError('a Durable Object cannot run a WebAssembly module: use the module in the Worker, and pass the result to the object');
  throw new CompileError('WebAssembly is not supported in JavaScript functions: docs/reference/javascript-compat.md names the alternatives');
}

const reject = async (): Promise<never> => refuse();

const substitute = {
  compile: reject,
  compileStreaming: reject,
  instantiate: reject,
  instantiateStreaming: reject,
  validate: () => false,
  Module: refuse,
  Instance: refuse,
  Memory: refuse,
  Table: refuse,
  Global: refuse,
  CompileError,
  LinkError: class LinkError extends Error {},
  RuntimeError: class RuntimeError extends Error {},
};

// A program may install an implementation of its own.
Object.defineProperty(globalThis, 'perigeeWebAssembly', { get: () => Reflect.get(globalThis, 'WebAssembly') ?? substitute });

export {};
