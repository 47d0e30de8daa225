// node:util. Formatting comes from node-inspect-extracted and comparison from the assert package. Both are ports of the
// Node.js source.
import { Buffer } from 'node:buffer';
import './timers.ts'; // defines the promisified timers
import type util from 'node:util';
import { define } from '../web/define.ts';
import { codedError, invalidType, unsupported } from './internal/errors.ts';
import types from './util/types.ts';

type AnyFunction = (this: unknown, ...args: unknown[]) => unknown;

/** While it loads, the package copies the methods of some globals that it never uses and that the engine may lack. */
function loadInspect(): typeof util {
  const missing = ['Atomics', 'FinalizationRegistry', 'WeakRef'].filter((name) => !(name in globalThis));
  for (const name of missing) Reflect.set(globalThis, name, class {});
  const loaded = require('../../modules/npm/inspect.js');
  for (const name of missing) Reflect.deleteProperty(globalThis, name);
  return loaded;
}

const { inspect, format, formatWithOptions, stripVTControlCharacters } = loadInspect();

// The entries of these classes are not properties, so inspect would not find them.
define(Headers.prototype, {
  [inspect.custom](this: Headers, _depth: number, options: util.InspectOptions) {
    return `Headers ${inspect(Object.fromEntries(this), options)}`;
  },
});
define(URLSearchParams.prototype, {
  [inspect.custom](this: URLSearchParams, _depth: number, options: util.InspectOptions) {
    const entries = [...this].map((entry) => entry.map((text) => inspect(text, options)).join(' => ')).join(', ');
    return `URLSearchParams {${entries && ` ${entries} `}}`;
  },
});

function promisify(original: AnyFunction): AnyFunction {
  if (typeof original !== 'function') throw invalidType('original', 'of type function');
  function promisified(this: unknown, ...args: unknown[]) {
    return new Promise((resolve, reject) => original.call(this, ...args, (error: unknown, value: unknown) => (error ? reject(error) : resolve(value))));
  }
  const result = Reflect.get(original, promisify.custom) ?? Object.defineProperty(Object.assign(promisified, original), 'name', { value: original.name });
  return Object.defineProperty(result, promisify.custom, { value: result, configurable: true });
}
promisify.custom = Symbol.for('nodejs.util.promisify.custom');

function callbackify(original: (...args: unknown[]) => Promise<unknown>): AnyFunction {
  const falsy = (reason: unknown) => Object.assign(codedError('ERR_FALSY_VALUE_REJECTION', 'Promise was rejected with falsy value'), { reason });
  return function (...args) {
    const callback = args.pop();
    if (typeof callback !== 'function') throw invalidType('callback', 'of type function');
    original.apply(this, args).then(
      (value) => process.nextTick(callback.bind(this), null, value),
      (reason) => process.nextTick(callback.bind(this), reason || falsy(reason)),
    );
  };
}

function inherits(child: AnyFunction, parent: AnyFunction): void {
  Object.defineProperty(child, 'super_', { value: parent, writable: true, configurable: true });
  Object.setPrototypeOf(child.prototype, parent.prototype);
}

function deprecate(original: AnyFunction, message: string): AnyFunction {
  let warned = false;
  function deprecated(this: unknown, ...args: unknown[]): unknown {
    if (!warned) process.emitWarning(`DeprecationWarning: ${message}`);
    warned = true;
    return new.target ? Reflect.construct(original, args, new.target) : original.apply(this, args);
  }
  deprecated.prototype = original.prototype;
  return Object.setPrototypeOf(deprecated, original);
}

function debuglog(section: string, onFirstUse?: (log: AnyFunction) => void): AnyFunction {
  const pattern = (process.env.NODE_DEBUG ?? '').replace(/[^\w*,]/g, '\\$&').replaceAll('*', '.*').replaceAll(',', '|');
  function log(...args: unknown[]) {
    onFirstUse?.(log);
    onFirstUse = undefined;
    if (log.enabled) console.warn(`${section.toUpperCase()}: ${format(...args)}`);
  }
  log.enabled = new RegExp(`^(${pattern})$`, 'i').test(section);
  return log;
}

function getCallSites(frameCount = 10): object[] {
  const { prepareStackTrace } = Error;
  const trace = { stack: [] as NodeJS.CallSite[] };
  Error.prepareStackTrace = (_, sites) => sites;
  Error.captureStackTrace(trace, getCallSites);
  const sites = trace.stack.slice(0, frameCount);
  Error.prepareStackTrace = prepareStackTrace;
  return sites.map((site) => ({ functionName: site.getFunctionName() ?? '', scriptName: site.getFileName(), lineNumber: site.getLineNumber(), columnNumber: site.getColumnNumber() }));
}

/** The log is not a terminal, so text is styled only if the caller turns that check off. */
function styleText(styles: string | string[], text: string, options?: { validateStream?: boolean }): string {
  return [styles].flat().reduceRight((styled, style) => {
    const codes = inspect.colors[style];
    if (!codes && style !== 'none') throw codedError('ERR_INVALID_ARG_VALUE', `Unknown text style: ${style}`, TypeError);
    return codes && options?.validateStream === false ? `\x1b[${codes[0]}m${styled}\x1b[${codes[1]}m` : styled;
  }, text);
}

/** Node.js 23 removed these, but older packages still call them. */
const legacy = {
  ...Object.fromEntries(['Boolean', 'Function', 'Number', 'String', 'Symbol', 'Undefined'].map((type) => [`is${type}`, (value: unknown) => typeof value === type.toLowerCase()])),
  _extend: Object.assign,
  isArray: Array.isArray,
  isBuffer: Buffer.isBuffer,
  isDate: (value: unknown) => value instanceof Date,
  isError: (value: unknown) => value instanceof Error,
  isNull: (value: unknown) => value === null,
  isNullOrUndefined: (value: unknown) => value == null,
  isObject: (value: unknown) => typeof value === 'object' && value !== null,
  isPrimitive: (value: unknown) => Object(value) !== value,
  isRegExp: (value: unknown) => value instanceof RegExp,
  log: (...args: unknown[]) => console.log(format(...args)),
};

export = {
  ...legacy,
  ...unsupported('util', ['MIMEParams', 'MIMEType', 'getSystemErrorMap', 'getSystemErrorName', 'parseArgs', 'parseEnv']),
  TextDecoder,
  TextEncoder,
  aborted: (signal: AbortSignal) => new Promise<void>((resolve) => (signal.aborted ? resolve() : signal.addEventListener('abort', () => resolve()))),
  callbackify,
  debug: debuglog,
  debuglog,
  deprecate,
  format,
  formatWithOptions,
  getCallSites,
  inherits,
  inspect,
  // The package is loaded on first use because it requires this module.
  isDeepStrictEqual: (a: unknown, b: unknown): boolean => require('../../modules/npm/comparisons.js').isDeepStrictEqual(a, b),
  promisify,
  stripVTControlCharacters,
  styleText,
  toUSVString: (text: unknown) => String(text).toWellFormed(),
  types,
};
