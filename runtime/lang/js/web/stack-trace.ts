// Stack traces in the format and with the API of V8 (https://v8.dev/docs/stack-trace-api), which packages rely on. The
// engine's own traces lack the message, so a framework that logs error.stack would not say what went wrong.
import { config } from '../platform/config.ts';
import { define } from './define.ts';

const engineStack = Object.getOwnPropertyDescriptor(Error.prototype, 'stack')!.get! as (this: object) => string;
const engineCapture = Error.captureStackTrace;

/** Parses a frame of the form name@file:line:column. */
function callSite(frame: string): object {
  const [, cause, name, file, line, column] = /^(\w+\*)?([^@]*)@(.*):(\d+):(\d+)$/.exec(frame) ?? [];
  const position = `${file}:${line}:${column}`;
  const no = (): boolean => false;
  const unknown = (): undefined => undefined;
  return {
    getFunctionName: () => name || null,
    getFileName: () => file,
    getScriptNameOrSourceURL: () => file,
    getLineNumber: () => Number(line),
    getColumnNumber: () => Number(column),
    getTypeName: () => null,
    getMethodName: () => null,
    getThis: unknown,
    getFunction: unknown,
    getEvalOrigin: unknown,
    isAsync: () => cause !== undefined,
    isToplevel: () => true,
    isEval: no,
    isNative: no,
    isConstructor: no,
    isPromiseAll: no,
    toString: () => (name ? `${name} (${position})` : position),
  };
}

const framesOf = (trace: string, limit: number): string[] => trace.split('\n').filter(Boolean).slice(0, limit);

/** Is the text of a frame's callSite, at a fraction of the cost. Libraries such as Effect read many stacks. */
function frameText(frame: string): string {
  const { 0: name, 1: position, length } = frame.split('@');
  if (length !== 2 || name.includes('*')) return String(callSite(frame));
  return name ? name + ' (' + position + ')' : position;
}

const appendFrames = (head: string, frames: string[]): string => frames.reduce((text, frame) => text + '\n    at ' + frameText(frame), head);

let preparing = false;

function format(error: object, trace: string, limit: number): unknown {
  const frames = framesOf(trace, limit);
  if (typeof Error.prepareStackTrace !== 'function' || preparing) return appendFrames(Error.prototype.toString.call(error), frames);
  preparing = true;
  try {
    return Error.prepareStackTrace(error as Error, frames.map(callSite) as NodeJS.CallSite[]);
  } finally {
    preparing = false;
  }
}

function setStack(this: object, value: unknown): void {
  Reflect.defineProperty(this, 'stack', { value, writable: true, configurable: true });
}

/** Holds the lines that appendAwait has for a stack that is not formatted yet. */
const awaitLines = new WeakMap<object, string>();

function withAwaitLines(error: object, stack: unknown): unknown {
  const lines = awaitLines.get(error);
  return lines && typeof stack === 'string' && !stack.includes(lines) ? stack + lines : stack;
}

/** Defines a stack property that is formatted when it is first read. Most errors are handled without that. */
function defineLazyStack(target: object, compute: (error: object) => unknown): void {
  Object.defineProperty(target, 'stack', {
    get(this: object) {
      const stack = withAwaitLines(this, compute(this));
      if (!Object.hasOwn(this, 'constructor')) setStack.call(this, stack); // never on a prototype
      return stack;
    },
    set: setStack,
    configurable: true,
  });
}

/** Holds the stack of a call into the runtime. It is undefined if promises record their callers themselves. */
export type Caller = Error | undefined;

const callers = new WeakMap<object, Error>();
const EngineError = Error;

/** An asynchronous API calls this before its first await, and passes the result to withCaller if it fails. */
export const currentCaller: () => Caller = config.shortStacks ? EngineError : () => undefined;

/** Appends the frames of a caller to an error's stack, and returns the error. */
export function withCaller<T>(error: T, caller: Caller): T {
  if (!caller || !(error instanceof EngineError)) return error;
  const { value: formatted, configurable } = Object.getOwnPropertyDescriptor(error, 'stack') ?? {}; // as in an error from another instance
  if (typeof formatted === 'string' && configurable && !callers.has(error)) {
    defineLazyStack(error, () => appendFrames(formatted, framesOf(engineStack.call(caller), Error.stackTraceLimit)));
  }
  callers.set(error, caller);
  return error;
}

/** Is withCaller for the rejection of a promise, at the cost of another promise. */
export function namingCaller<T>(promise: Promise<T>, caller = currentCaller()): Promise<T> {
  return caller ? promise.then(undefined, (error: unknown) => Promise.reject(withCaller(error, caller))) : promise;
}

/** Bounds the stack of an error that many requests await, as that of a cached promise. */
const maxStackLines = 60;

/**
 * Appends the frame of a rewritten await to an error's stack. It is the second frame of position. It never throws. It does not
 * read the stack, because the program may still change the message.
 */
export function appendAwait(error: unknown, position: Error): void {
  try {
    if (!(error instanceof EngineError) || Error.stackTraceLimit === 0) return;
    const frame = framesOf(engineStack.call(position), 2)[1].replace(/[/<]+@/, '@'); // the generator within a function is f/<
    const line = '\n    at async ' + frameText(frame);
    const extend = (text: string): string => (text.includes(line) || text.split('\n').length >= maxStackLines ? text : text + line);

    const formatted: unknown = Object.getOwnPropertyDescriptor(error, 'stack')?.value;
    if (typeof formatted !== 'string') {
      awaitLines.set(error, extend(awaitLines.get(error) ?? ''));
    } else if (formatted.startsWith(error.name) || formatted.includes('\n    at ')) {
      setStack.call(error, extend(formatted)); // any other text is the program's own
    }
  } catch {
    // The program's own getter has failed, and the rejection must still be delivered.
  }
}

function traceOf(error: object): string {
  const trace = engineStack.call(error);
  const caller = callers.get(error);
  // An error from before the first await has the caller's frames already.
  return caller ? [...new Set((trace + engineStack.call(caller)).split('\n'))].join('\n') : trace;
}

defineLazyStack(Error.prototype, (error) => format(error, traceOf(error), Error.stackTraceLimit));

function captureStackTrace(target: object, above?: () => void): void {
  const limit = Error.stackTraceLimit;
  const captured = { stack: '' };
  engineCapture(captured, typeof above === 'function' ? above : captureStackTrace);
  defineLazyStack(target, (error) => format(error, captured.stack, limit));
}

define(Error, { captureStackTrace, stackTraceLimit: 20 });
