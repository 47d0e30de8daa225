// Replaces the native addon of the package bcrypt (builder/source/passwords.go).
import { Buffer } from 'node:buffer';
import { host } from '../host.ts';
import { bcrypt } from './bcrypt-hash.ts';

type Data = string | Uint8Array;

const standardDigits = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
const bcryptDigits = './ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789';

const translate = (text: string, from: string, to: string): string => [...text].map((digit) => to[from.indexOf(digit)] ?? '').join('');
const encode = (bytes: Uint8Array): string => translate(Buffer.from(bytes).toString('base64'), standardDigits, bcryptDigits);

function generateSalt(minor: string, rounds: number, seed: Uint8Array): string {
  const cost = Math.min(Math.max(rounds & 0xff, 4), 31);
  return `$2${minor}$${String(cost).padStart(2, '0')}$${encode(seed)}`;
}

/** Returns undefined if the salt is invalid. */
function hash(data: Data, setting: string): string | undefined {
  const [prefix, minor, cost, digits] = /^\$2([ab]?)\$(0[4-9]|[12]\d|3[01])\$(?=([./A-Za-z\d]{22}))/.exec(setting) ?? [];
  if (!prefix) return undefined;
  const salt = Buffer.from(translate(digits, bcryptDigits, standardDigits), 'base64');
  const key = Buffer.concat([Buffer.from(data), Buffer.alloc(1)]);
  // The versions before 2b keep the length of the key in one byte, and the first has no terminating zero.
  const length = minor === 'b' ? key.length : (key.length - (minor ? 0 : 1)) & 0xff;
  return prefix + encode(salt) + encode(bcrypt(key.subarray(0, length || 1), salt, Number(cost)));
}

function encrypt(data: Data, salt: string): string {
  const result = hash(data, salt);
  if (!result) throw new Error('Invalid salt. Salt must be in the form of: $Vers$log2(NumRounds)$saltvalue');
  return result;
}

function compare(data: Data, expected: string): boolean {
  const actual = hash(data, expected);
  return actual !== undefined && Buffer.byteLength(expected) === actual.length && host<boolean>('bytes.equal', actual, expected);
}

function getRounds(text: string): number {
  const rounds = Number(/^\$.[^$]?\$(\d+)/.exec(text)?.[1]);
  if (!rounds) throw new Error('invalid hash provided');
  return rounds;
}

function withCallback(run: (...args: never[]) => unknown): (...args: unknown[]) => void {
  return (...args) => {
    const callback = args.pop() as (error: unknown, result?: unknown) => void;
    try {
      setTimeout(callback, 0, undefined, run(...(args as never[])));
    } catch (error) {
      setTimeout(callback, 0, error);
    }
  };
}

export const addon = {
  gen_salt_sync: generateSalt,
  encrypt_sync: encrypt,
  compare_sync: compare,
  get_rounds: getRounds,
  gen_salt: withCallback(generateSalt),
  encrypt: withCallback(encrypt),
  compare: withCallback(compare),
};
