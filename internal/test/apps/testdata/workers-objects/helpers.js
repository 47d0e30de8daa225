export const fresh = (namespace) => namespace.get(namespace.newUniqueId());
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Returns the result of a call, or a description of its exception. */
export async function outcome(call, describe = String) {
  try {
    return { value: await call() };
  } catch (error) {
    return { error: describe(error) };
  }
}

export const errorName = (call) => outcome(call, (error) => error.name);

/** Waits until a function returns a truthy value. */
export async function until(check) {
  for (;;) {
    const value = await check();
    if (value) return value;
    await sleep(20);
  }
}

/** Represents what JSON would lose. */
export function show(value) {
  if (value === undefined || typeof value === 'bigint' || typeof value === 'number') return Object.is(value, -0) ? '-0' : `${typeof value} ${value}`;
  if (value === null || typeof value !== 'object') return value;
  const type = value.constructor?.name;
  if (value instanceof ArrayBuffer) return [type, [...new Uint8Array(value)]];
  if (value instanceof Date) return [type, value.getTime()];
  if (value instanceof RegExp || value instanceof Error) return [type, String(value)];
  return [type, (Symbol.iterator in value ? [...value] : Object.entries(value)).map(show)];
}
