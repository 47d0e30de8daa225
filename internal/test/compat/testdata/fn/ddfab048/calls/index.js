// GET /KIND/MIB/DIRECTION passes a value of that size to an object of the other function, or gets one from there.
import { DurableObject } from 'cloudflare:workers';

const MiB = 1 << 20;
/** @type {Record<string, (size: number) => Uint8Array | string>} */
const makers = {
  bytes: (size) => new Uint8Array(size).fill(1, 0, 1).fill(2, -1),
  text: (size) => '"\\\né'.padEnd(size - 1, 'x') + '!',
};

/** @param {{ before: string, value: Uint8Array | string, after: Date }} message */
const describe = ({ before, value, after }) => `${before} ${value.length} ${value.slice(0, 8)} ${value.at(-1)} ${after.getTime()}`;

/** @param {string} kind @param {number} size */
const make = (kind, size) => ({ before: 'a', value: makers[kind](size), after: new Date(5) });

export class Thing extends DurableObject {
  /** @param {ReturnType<typeof make>} message */
  describe(message) { return describe(message); }
  /** @param {string} kind @param {number} size */
  make(kind, size) { return make(kind, size); }
}

export default {
  /** @param {Request} request @param {{ OTHER: DurableObjectNamespace }} env */
  async fetch(request, env) {
    const [, kind, mebibytes, direction] = new URL(request.url).pathname.split('/');
    if (!kind) return new Response('ready');
    const size = Number(mebibytes) * MiB;
    const other = env.OTHER.get(env.OTHER.newUniqueId());
    const expected = describe(make(kind, 16)).replace('16', `${size}`);
    const got = direction === 'send' ? await other.describe(make(kind, size)) : describe(await other.make(kind, size));
    return new Response(got === expected ? 'ok' : got);
  },
};
