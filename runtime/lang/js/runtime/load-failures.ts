// A program on V8 also loads in WebAssembly, for its Durable Objects. Top-level code that fails only here must not stop the
// objects that never use its results. The bundler catches such errors (builder/source/loadfailures.go).
import type { Program } from '../platform/entry.ts';
import { define } from '../web/define.ts';
import { instance } from './engine.ts';
import { warn } from './startup.ts';

class LoadError extends Error {}

/** The value that stands for the results of each file that has failed. Every use of it throws. */
const placeholders = new Map<string, () => never>();

function deferFailure(cause: unknown): unknown {
  const file = instance.loading ?? '';
  const isConsequence = cause instanceof LoadError;
  const message = isConsequence ? cause.message : `Durable Objects cannot use ${file}, because it does not load in WebAssembly, where they run: ${String(cause)}`;
  if (!isConsequence && !placeholders.has(file)) warn(message);

  function fail(): never {
    throw new LoadError(message);
  }
  const placeholder = new Proxy(fail, { get: fail, set: fail, ownKeys: fail });
  placeholders.set(file, placeholder);
  return placeholder;
}

define(globalThis, { perigeeDeferFailure: deferFailure, perigeePlaceholders: placeholders });

/** After a failure, the Worker's handler may lack a step such as a login check, so it must not run here. */
export function withoutBrokenHandler(program: Program): Program {
  const [fail] = placeholders.values();
  return fail ? { ...program, default: { fetch: () => fail() } } : program;
}
