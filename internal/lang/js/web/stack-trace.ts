// Stack traces in the format and with the API of V8 (https://v8.dev/docs/stack-trace-api), which packages rely on. The
// engine's own traces lack the message, so a framework that logs error.stack would not say what went wrong.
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

let preparing = false;

function format(error: object, trace: string, limit: number): unknown {
  const sites = trace.split('\n').filter(Boolean).slice(0, limit).map(callSite);
  if (typeof Error.prepareStackTrace !== 'function' || preparing) return [Error.prototype.toString.call(error), ...sites].join('\n    at ');
  preparing = true;
  try {
    return Error.prepareStackTrace(error as Error, sites as NodeJS.CallSite[]);
  } finally {
    preparing = false;
  }
}

function setStack(this: object, value: unknown): void {
  Reflect.defineProperty(this, 'stack', { value, writable: true, configurable: true });
}

/** Defines a stack property that is formatted when it is first read. Most errors are handled without that. */
function defineLazyStack(target: object, compute: (error: object) => unknown): void {
  Object.defineProperty(target, 'stack', {
    get(this: object) {
      const stack = compute(this);
      if (!Object.hasOwn(this, 'constructor')) setStack.call(this, stack); // never on a prototype
      return stack;
    },
    set: setStack,
    configurable: true,
  });
}

defineLazyStack(Error.prototype, (error) => format(error, engineStack.call(error), Error.stackTraceLimit));

function captureStackTrace(target: object, above?: () => void): void {
  const limit = Error.stackTraceLimit;
  const captured = { stack: '' };
  engineCapture(captured, typeof above === 'function' ? above : captureStackTrace);
  defineLazyStack(target, (error) => format(error, captured.stack, limit));
}

define(Error, { captureStackTrace, stackTraceLimit: 20 });
