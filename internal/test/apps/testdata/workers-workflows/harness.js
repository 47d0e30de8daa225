// Turns the body of a Workflow into a probe.

/** @typedef {(step: any, given: { event: any, effect: (name: string) => Promise<number>, env: any, ctx: any }) => unknown} Body */
/** @typedef {(instance: any, given: { env: any, effects: (name: string) => Promise<number> }) => Promise<unknown>} Driver */

/** Every instance of the program registers the same bodies in the same order. @type {Body[]} */
export const bodies = [];

/** @param {number} ms */
export const delay = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Miniflare passes errors through RPC, which moves a name that is not a standard one into the message. Perigee keeps the name.
 * @param {{ name: string, message: string }} error
 */
const textOf = ({ name, message }) => (name === 'Error' ? message : `${name}: ${message}`);

/** @param {() => Promise<unknown>} condition */
export async function until(condition) {
  for (const deadline = Date.now() + 20_000; Date.now() < deadline; await delay(100)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`still false: ${condition}`);
}

/** Waits for one of some statuses, and returns the documented members. @type {(instance: any, ...wanted: string[]) => Promise<any>} */
export function reaches(instance, ...wanted) {
  return until(async () => {
    const { status, output, error } = await instance.status();
    return wanted.includes(status) && { status, output: output ?? null, error: error ? textOf(error) : null };
  });
}

/** @param {any} instance */
export const ends = (instance) => reaches(instance, 'complete', 'errored', 'terminated');

/** Describes how a call settles. @param {() => unknown} call */
export async function outcome(call) {
  try {
    return { value: await call() };
  } catch (error) {
    return { error: textOf(error) };
  }
}

/** Returns a probe that runs an instance to its end. @type {(body: Body, drive?: Driver, binding?: string) => (input: { env: any }) => Promise<unknown>} */
export function workflow(body, drive, binding = 'PROBE') {
  const number = bodies.push(body) - 1;
  return async ({ env }) => {
    const instance = await env[binding].create({ params: { body: number } });
    const observed = await drive?.(instance, { env, effects: async (name) => Number(await env.EFFECTS.get(`${instance.id}/${name}`)) });
    return { observed, ...(await ends(instance)) };
  };
}

/** Returns a probe that throws the error with which an instance ends. @param {Body} body */
export function failing(body) {
  const probe = workflow(body);
  return async (/** @type {{ env: any }} */ input) => {
    throw new Error((await probe(input)).error);
  };
}
