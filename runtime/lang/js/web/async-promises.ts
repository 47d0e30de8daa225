//perigee:provides AsyncLocalStorage
// Carries the async context through promises. The engine has no hook for await, so the bundler turns await into calls
// of then in programs that include this module (builder/source/await.go). It must be evaluated before streams.ts,
// which captures then.
import { asyncContext, bindFrame, type Frame } from '../runtime/async-context.ts';
import { define } from './define.ts';
import { appendAwait } from './stack-trace.ts';

type Reaction = ((value: unknown) => unknown) | null | undefined;

const { then } = Promise.prototype;
const { resolve } = Promise;

/** The engine calls the then method of a thenable in a job of its own, and query builders do their work in it. */
function bindThenable(value: unknown): unknown {
  if (asyncContext.frame === undefined || typeof value !== 'object' || value === null) return value;
  const method = (value as PromiseLike<unknown>).then;
  if (typeof method !== 'function' || method === Promise.prototype.then) return value;
  return { then: bindFrame(method.bind(value)) };
}

function bindReaction(reaction: Reaction, frame: Frame): Reaction {
  if (typeof reaction !== 'function') return reaction;
  return (value) => {
    asyncContext.frame = frame;
    try {
      return bindThenable(reaction(value));
    } finally {
      asyncContext.frame = undefined; // a reaction is never nested in other code
    }
  };
}

define(Promise.prototype, {
  then(this: Promise<unknown>, onFulfilled: Reaction, onRejected: Reaction) {
    const { frame } = asyncContext;
    return then.call(this, bindReaction(onFulfilled, frame), bindReaction(onRejected, frame));
  },
});

define(Promise, {
  resolve(this: PromiseConstructor, value: unknown) {
    return resolve.call(this, bindThenable(value));
  },
});

const EngineError = Error;
let latestAwait: { value: unknown; position: Error } | undefined;

/** With async stacks, the program assigns each value that it awaits (builder/source/awaittrace.go). */
const awaits = {
  set value(value: unknown) {
    latestAwait = { value, position: new EngineError() };
  },

  /** Returns the reaction to a rejection of an awaited value. */
  traced(value: unknown, rejected: (reason: unknown) => void): (reason: unknown) => void {
    const recorded = latestAwait;
    latestAwait = undefined;
    if (!recorded || recorded.value !== value) return rejected; // the await is in a package
    return (reason) => {
      appendAwait(reason, recorded.position);
      rejected(reason);
    };
  },
};

// The bundler passes the return value of each async function through perigeeBindThenable.
define(globalThis, { perigeeBindThenable: bindThenable, perigeeAwait: awaits });
