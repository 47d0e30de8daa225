// Replaces the native addon of the package argon2 (builder/source/passwords.go).
import { Buffer } from 'node:buffer';
import { host } from '../host.ts';

interface Input {
  password: Uint8Array;
  salt: Uint8Array;
  secret?: Uint8Array;
  data?: Uint8Array;
  hashLength: number;
  m: number;
  t: number;
  p: number;
  version: number;
  type: number;
}

/** The options of the versions before 0.40. */
interface Options extends Pick<Input, 'secret' | 'hashLength' | 'version' | 'type'> {
  associatedData?: Uint8Array;
  memoryCost: number;
  timeCost: number;
  parallelism: number;
}

const names = ['argon2d', 'argon2i', 'argon2id'];
const noBytes = new Uint8Array(0);
const maxUint32 = 2 ** 32 - 1;

async function derive({ password, salt, secret = noBytes, data = noBytes, ...numbers }: Input): Promise<Buffer> {
  if (![password, salt, secret, data].every(ArrayBuffer.isView)) throw new Error('Invalid argument');
  const [length, memory, passes, lanes, version, type] = (['hashLength', 'm', 't', 'p', 'version', 'type'] as const).map((name) => numbers[name] >>> 0);
  // These are the messages of the reference implementation, in its order.
  if (length < 4) throw new Error('Output is too short');
  if (salt.length < 8) throw new Error('Salt is too short');
  if (memory < 8 || memory < 8 * lanes) throw new Error('Memory cost is too small');
  if (passes < 1) throw new Error('Time cost is too small');
  if (lanes < 1) throw new Error('Too few lanes');
  if (!names[type]) throw new Error('There is no such version of Argon2');
  return Buffer.from(host<Uint8Array>('kdf.argon2full', names[type], password, salt, passes, memory, lanes, length, version, secret, data));
}

function hash(input: Input | Uint8Array, salt: Uint8Array, options: Options, callback: (error: unknown, hash?: Buffer) => void): Promise<Buffer> | undefined {
  if (!ArrayBuffer.isView(input)) return derive(input);
  const { associatedData: data, memoryCost: m, timeCost: t, parallelism: p } = options;
  derive({ ...options, password: input, salt, data, m, t, p }).then((result) => callback(undefined, result), callback);
  return undefined;
}

export const addon = {
  hash,
  // Early versions take these from the addon.
  names: { ...names },
  types: { argon2d: 0, argon2i: 1, argon2id: 2 },
  version: 0x13,
  limits: {
    hashLength: { min: 4, max: maxUint32 },
    memoryCost: { min: 2048, max: maxUint32 },
    timeCost: { min: 2, max: maxUint32 },
    parallelism: { min: 1, max: 2 ** 24 - 1 },
  },
};
