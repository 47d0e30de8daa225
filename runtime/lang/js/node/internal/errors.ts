// Errors in the style of Node.js, which programs tell apart by their code.

export function codedError(code: string, message: string, Type: new (message: string) => Error = Error): Error & { code: string } {
  return Object.assign(new Type(message), { code });
}

export function invalidType(name: string, expected: string): Error {
  return codedError('ERR_INVALID_ARG_TYPE', `The "${name}" argument must be ${expected}`, TypeError);
}

export function abortError(signal: AbortSignal): Error {
  return Object.assign(codedError('ABORT_ERR', 'The operation was aborted'), { name: 'AbortError', cause: signal.reason });
}

/** The node recognizes this error by the name of the page, and then suggests another runtime (bundle.IsUnsupported). */
export function notSupported(feature: string, advice?: string): Error {
  const page = 'docs/reference/javascript-compat.md';
  const nextStep = advice ? `${advice} (${page})` : `see ${page}`;
  return codedError('ERR_METHOD_NOT_IMPLEMENTED', `${feature} is not supported: ${nextStep}`);
}

/** Returns functions that throw when they are called or constructed. Packages import many names that they never use. */
export function unsupported(module: string, names: string[], advice?: string): Record<string, () => never> {
  const stub = (name: string) =>
    function () {
      throw notSupported(`${module}.${name}`, advice);
    };
  return Object.fromEntries(names.map((name) => [name, stub(name)]));
}
