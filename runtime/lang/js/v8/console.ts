// Stands for runtime/console.ts. All requests write to the same two streams, so each line begins with a tag that names its
// request (runtime/container/process/taggedlog.go).
import { format, inspect } from 'node:util';
import { errorMark } from '../runtime/error-mark.ts';
import { currentRun } from './run.ts';

const maxExceptionLength = 1000;
const reportsException = /error|exception|thrown: | {4}at /i;

const toStdout = console.log.bind(console);
const toStderr = console.error.bind(console);

function print(write: (text: string) => void, text: string, mark = ''): void {
  text = text.replaceAll('file:///bundle/source.js:', 'source.js:'); // the script's name at later compatibility dates

  const run = currentRun();
  if (!run) return write(mark + text);

  // Frameworks catch an exception, log it and respond with 500. As in WebAssembly, that counts as an exception.
  if (reportsException.test(text)) run.exception = text.trimStart().slice(0, maxExceptionLength).split('\n', 1)[0];

  const tag = `\x1e${run.logTag} `;
  write(tag + mark + text.replaceAll('\n', `\n${tag}`));
}

for (const level of ['debug', 'info', 'log'] as const) console[level] = (...args: unknown[]) => print(toStdout, format(...args));
console.warn = (...args: unknown[]) => print(toStderr, format(...args));
console.error = (...args: unknown[]) => print(toStderr, format(...args), errorMark);

// workerd shows the output of the other methods only in a debugger.
const counts = new Map<string, number>();
const startTimes = new Map<string, number>();

Object.assign(console, {
  group: console.log,
  groupCollapsed: console.log,
  table: (rows: unknown) => console.log(rows),
  dir: (value: unknown, options?: object) => console.log(inspect(value, options)),
  trace: (...args: unknown[]) => console.log([format(...args), ...String(new Error().stack).split('\n').slice(2)].join('\n')),
  assert(holds: unknown, ...args: unknown[]) {
    if (!holds) console.warn('Assertion failed:', format(...args));
  },

  count(label = 'default') {
    counts.set(label, (counts.get(label) ?? 0) + 1);
    console.log(`${label}: ${counts.get(label)}`);
  },
  countReset: (label = 'default') => void counts.delete(label),

  time: (label = 'default') => void startTimes.set(label, Date.now()),
  timeLog(label = 'default', ...args: unknown[]) {
    if (startTimes.has(label)) console.log('%s: %dms', label, Date.now() - startTimes.get(label)!, ...args);
  },
  timeEnd(label = 'default') {
    console.timeLog(label);
    startTimes.delete(label);
  },
});

export function logException(thrown: unknown): void {
  const text = format(thrown);
  print(toStderr, /^\w*Error:/.test(text) ? text : `thrown: ${text}`);
}

export function logUncaught(thrown: unknown, place?: string): void {
  if (place) print(toStderr, `Uncaught (in ${place}):`);
  logException(thrown);
}

addEventListener('unhandledrejection', (event) => logUncaught(event.reason, 'promise'));
addEventListener('error', (event) => logUncaught(event.error, 'an event handler'));

/** Wraps a callback whose exception workerd would drop without a trace. */
export function loggingExceptions<A extends unknown[]>(callback: (...args: A) => unknown, place: string): (...args: A) => unknown {
  return function (this: unknown, ...args) {
    try {
      return Reflect.apply(callback, this, args);
    } catch (error) {
      return logUncaught(error, place);
    }
  };
}

for (const name of ['setTimeout', 'setInterval', 'setImmediate']) {
  Reflect.set(globalThis, name, new Proxy(Reflect.get(globalThis, name), {
    apply: (set, self, [callback, ...rest]) => Reflect.apply(set, self, [typeof callback === 'function' ? loggingExceptions(callback, 'a timer') : callback, ...rest]),
  }));
}
