// Makes the console print errors with their stack traces. The host maps the positions to the author's files.
import { errorMark } from './error-mark.ts';

const maxCauses = 5;

/** The repeated frames of a recursion are printed once. */
function formatError(error: Error, depth = 0): string {
  const frames = new Set(String(error.stack).split('\n').filter((line) => line.startsWith('    at ')));
  const lines = [`${error.name}: ${error.message}`];
  if (/^"?WebAssembly"? is not defined/.test(error.message)) lines.push('    WebAssembly is not supported: see docs/reference/javascript-compat.md for alternatives');
  for (const frame of frames) lines.push(frame.replace(/\((.*)\)$/, '$1'));
  const { cause } = error;
  if (cause && depth < maxCauses) lines.push(`caused by ${cause instanceof Error ? formatError(cause, depth + 1) : describe(cause)}`);
  return lines.join('\n');
}

function describe(value: unknown): string {
  try {
    return typeof value === 'object' ? JSON.stringify(value) : String(value);
  } catch {
    return Object.prototype.toString.call(value);
  }
}

/** The engine would print the internal state of the runtime's own classes. */
function printable(value: unknown): unknown {
  if (value instanceof Error) return formatError(value);
  if (value instanceof Headers) return Object.fromEntries(value);
  if (value instanceof Request) return { method: value.method, url: value.url, headers: printable(value.headers) };
  if (value instanceof Response) return { status: value.status, url: value.url, headers: printable(value.headers) };
  return value;
}

/** Applies the format specifiers in the first argument (https://console.spec.whatwg.org/#formatter). */
function format(args: unknown[]): unknown[] {
  const first = args[0];
  for (let i = 0; i < args.length; i++) if (typeof args[i] === 'object') args[i] = printable(args[i]);
  if (typeof first !== 'string' || args.length === 1 || !first.includes('%')) return args;
  const rest = args.slice(1);
  const text = first.replace(/%([%sdifjoOc])/g, (specifier, kind: string) => {
    if (kind === '%') return kind;
    if (rest.length === 0) return specifier;
    const value = describe(rest.shift());
    if (kind === 'c') return '';
    return kind === 'i' ? `${parseInt(value, 10)}` : kind === 'd' || kind === 'f' ? `${parseFloat(value)}` : value;
  });
  return [text, ...rest];
}

const printError = console.error.bind(console);

for (const level of ['debug', 'info', 'log', 'trace', 'warn'] as const) {
  const print = console[level].bind(console);
  console[level] = (...args: unknown[]) => print(...format(args));
}

console.error = (...args: unknown[]) => {
  const [first, ...rest] = format(args);
  if (typeof first === 'string') printError(errorMark + first, ...rest);
  else printError(errorMark, ...args);
};

// These only have an effect while a debugger is attached.
Object.assign(console, { profile() {}, profileEnd() {}, timeStamp() {} });

/** Writes an uncaught exception to the log, in a form that the host recognizes even if the program has replaced the console. */
export function logException(thrown: unknown): void {
  if (thrown === 'out of memory') thrown += ': raise limits.memory, or stream large bodies instead of buffering them'; // the engine throws this string
  const text = thrown instanceof Error ? formatError(thrown) : describe(printable(thrown));
  printError(/^\w*Error:/.test(text) ? text : `thrown: ${text}`);
}

/** Logs an exception that no response reveals. The status counts its heading (node/monitor/traffic/uncaught.go). */
export function logUncaught(thrown: unknown, place?: string): void {
  if (place) printError(`Uncaught (in ${place}):`);
  logException(thrown);
}

/** Receives the exceptions of timers and microtasks. A request only logs them, but they end a one-off command. */
export const uncaught = { handle: logUncaught };
