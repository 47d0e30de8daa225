// The engine records the call stack whenever a promise is created or settled, which costs up to 300,000 fuel below a
// framework's middleware. Error.stack gets the callers of an async function from that. With config.shortStacks it is
// always off. Otherwise the runtime turns it off for its own promises, whose stacks nothing reads.
import { memory } from '../host.ts';
import { config } from '../platform/config.ts';

// The engine has no API for this. The bundler defines the address, from engine.JavaScriptAddresses. If an update changes the
// layout, TestMicrotaskCostsTheSameAtAnyStackDepth in package runtime fails.
declare const PERIGEE_ENGINE_CONTEXT: number;
const contextPointer = PERIGEE_ENGINE_CONTEXT;
const optionsOffset = 112; // JS::IsAsyncStackCaptureEnabledForRealm: the bits of JS::ContextOptions
const defaultOptions = 0x050f;
const asyncStackBit = 1; // in the second byte

/** Returns the byte with the option. In any other engine, it is one that has no effect. */
function findOption(): Uint8Array {
  const view = new DataView(memory);
  const at = contextPointer < view.byteLength ? view.getUint32(contextPointer, true) + optionsOffset : Infinity;
  return at + 2 <= view.byteLength && view.getUint16(at, true) === defaultOptions ? new Uint8Array(memory, at + 1, 1) : new Uint8Array(1);
}

const option = findOption();
if (config.shortStacks) option[0] &= ~asyncStackBit;

/** Calls a function that creates or settles promises. It should not run the program's code. */
export function untraced<A, R>(run: (argument: A) => R, argument?: A): R {
  const before = option[0];
  if (!(before & asyncStackBit)) return run(argument as A);
  option[0] = before & ~asyncStackBit;
  try {
    return run(argument as A);
  } finally {
    option[0] = before;
  }
}

const withResolvers = Promise.withResolvers.bind(Promise);

function untracedResolvers<T>(): PromiseWithResolvers<T> {
  const { promise, resolve, reject } = untraced(withResolvers<T>);
  return { promise, resolve: (value) => untraced(resolve, value), reject };
}

/** Is like Promise.withResolvers. Its resolve is untraced too. */
export const newResolvers: typeof untracedResolvers = config.shortStacks ? withResolvers : untracedResolvers;

type Reaction = ((value: never) => unknown) | undefined;

const then = (promise: Promise<unknown>, resolved: Reaction, rejected: Reaction): Promise<unknown> => (promise as Promise<never>).then(resolved, rejected as never);

/** Calls the then method of a promise. */
export const untracedThen: typeof then = config.shortStacks ? then : (promise, resolved, rejected) => untraced(() => then(promise, resolved, rejected));
