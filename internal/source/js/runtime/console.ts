// Makes the console print errors with their stack traces. The host maps the positions to the author's files.

const maxFrames = 20;

/** Formats an error, and returns any other value unchanged. The repeated frames of a recursion are printed once. */
function formatError(value: unknown): unknown {
  if (!(value instanceof Error)) return value;
  const stack = [...new Set((value.stack ?? '').split('\n'))].filter(Boolean).slice(0, maxFrames);
  const frames = stack.map((line) => '    at ' + (line[0] === '@' ? line.slice(1) : line.replace('@', ' ')));
  const missing = /^"?(Intl|WebAssembly)"? is not defined/.exec(value.message);
  const hint = missing ? [`    ${missing[1]} is not here: see docs/javascript.md for what to use instead`] : [];
  const cause = value.cause ? [`caused by ${formatError(value.cause)}`] : [];
  return [`${value.name}: ${value.message}`, ...hint, ...frames, ...cause].join('\n');
}

for (const level of ['debug', 'error', 'info', 'log', 'trace', 'warn'] as const) {
  const print = console[level].bind(console);
  console[level] = (...args: unknown[]) => print(...args.map(formatError));
}

/** Writes an uncaught exception to the function's log. */
export function logException(thrown: unknown): void {
  console.error(thrown instanceof Error ? thrown : `thrown: ${String(thrown)}`);
}
