// The exception of a fetch() handler, as the caller of an object or a service sees it.
const errorClasses: Record<string, ErrorConstructor | undefined> = { Error, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError };

export function remoteError(name: string, message: string): Error {
  const known = Object.hasOwn(errorClasses, name) ? errorClasses[name] : undefined;
  return Object.assign(known ? new known(message) : new Error(`${name}: ${message}`), { remote: true });
}

export function describeError(error: unknown): [name: string, message: string] {
  return error instanceof Error ? [`${error.name}`, `${error.message}`] : ['Error', `${error}`];
}
