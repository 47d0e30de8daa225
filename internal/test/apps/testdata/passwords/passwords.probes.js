import * as noble from 'noble2/scrypt.js';
import * as noble1 from '@noble/hashes/scrypt';
import argon2 from 'argon2';
import bcrypt from 'bcrypt';
import bcryptjs from 'bcryptjs';
import bcryptjs2 from 'bcryptjs2';

async function outcome(run) {
  try {
    return await run();
  } catch (error) {
    return `throws ${error.message}`;
  }
}

const salt = 'abcdefghijklmnopqrstuv';
const digits = (length) => '0123456789'.repeat(30).slice(0, length);
const passwords = ['', 'secret', 'pässwörd 🔑', 'a\0b', digits(71), digits(72), digits(73), digits(255), digits(260)];
const settings = ['$2$04$', '$2a$04$', '$2b$05$', '$2y$04$', '$2b$03$', '$2b$32$', '$3b$04$', ''].map((prefix) => prefix + salt).concat('$2b$04$short');

const bcryptProbes = (name, library) => ({
  [`${name} hashes`]: () => Promise.all(settings.flatMap((setting) => passwords.map((password) => outcome(() => library.hashSync(password, setting))))),
  async [`${name} login`]() {
    const hash = await library.hash('secret', 10);
    const viaCallback = await new Promise((resolve) => library.compare('secret', hash, (...args) => resolve(args)));
    return [hash.slice(0, 7), library.getRounds(hash), viaCallback, await library.compare('wrong', hash), library.genSaltSync(1).slice(0, 7)];
  },
  [`${name} invalid input`]: () => Promise.all([
    () => library.hash(5, 4), () => library.compare('a'), () => library.compare('a', 'not a hash'), () => library.getRounds('x'), () => library.hash(Buffer.from('a'), settings[2]),
  ].map(outcome)),
});

const base = { salt: Buffer.from('somesalt'), memoryCost: 256, timeCost: 2 };
const variations = [
  {}, { type: argon2.argon2d }, { type: argon2.argon2i }, { version: 0x10 }, { type: argon2.argon2d, version: 0x10, parallelism: 3 }, { hashLength: 100 },
  { secret: Buffer.from('pepper') }, { associatedData: Buffer.from('user') }, { raw: true },
  { salt: Buffer.from('short') }, { hashLength: 3 }, { memoryCost: 8 }, { timeCost: 0 }, { parallelism: 0 },
];

const scryptOptions = [{}, { p: 3, dkLen: 70 }, { N: 15 }, { dkLen: undefined }, { dkLen: 0 }, { maxmem: 100 }, { r: '1' }, { onProgress: 1 }];

const scryptProbes = (name, { scrypt, scryptAsync }) => ({
  [`${name} keys`]: () => Promise.all(scryptOptions.flatMap((options) => ['', 'pä\ud800', Uint8Array.of(0, 255), 5].map((password) => outcome(() => scrypt(password, salt, { N: 16, r: 1, p: 1, ...options }))))),
  // The interpreter would exceed the time limit.
  [`${name} login`]: () => scryptAsync('secret', salt, { N: 16384, r: 16, p: 2, dkLen: 64 }),
});

export default {
  'a login at cost 10': () => bcryptjs.compare('secret', '$2b$10$abcdefghijklmnopqrstuuqflPDzB6gcMhKa1rZqKiun2YGL5sa2u'),
  ...bcryptProbes('bcrypt', bcrypt),
  ...bcryptProbes('bcryptjs', bcryptjs),
  ...bcryptProbes('bcryptjs 2', bcryptjs2),
  ...scryptProbes('scrypt', noble),
  ...scryptProbes('scrypt 1', noble1),
  'argon2 hashes': () => Promise.all(variations.map((options) => outcome(() => argon2.hash('pässword', { ...base, ...options })))),
  'argon2 defaults': () => argon2.hash('secret', { salt: base.salt }),
  async 'argon2 login'() {
    const hash = await argon2.hash('secret', { memoryCost: 1024 });
    return [await argon2.verify(hash, 'secret'), await argon2.verify(hash, 'wrong'), argon2.needsRehash(hash)];
  },
};

export const unsupported = {
  'a bcrypt cost above the limit': [() => bcryptjs.hash('secret', 19), /cost must be between 4 and 18/],
  'Argon2 memory above the limit': [() => argon2.hash('secret', { memoryCost: 1 << 20 }), /memory cost must be between/],
};
