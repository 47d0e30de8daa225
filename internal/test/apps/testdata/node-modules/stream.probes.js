import fs from 'node:fs';
import * as fsPromises from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import Stream, { Duplex, PassThrough, Readable, Writable } from 'node:stream';
import { json, text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { TransformStream } from 'node:stream/web';
import { outcome, outcomes } from './outcome.js';

async function* failing() {
  yield Buffer.from('a');
  throw new RangeError();
}

const inTempDir = (probe) => async () => {
  const dir = fs.mkdtempSync(`${tmpdir()}/probe-`);
  try {
    return await probe(dir);
  } finally {
    fs.rmSync(dir, { recursive: true });
  }
};

export default {
  'base class': () => [new Writable() instanceof Stream, Stream === Readable],
  toWeb: () => outcomes(...[[Buffer.from('a'), Buffer.from('b')], failing()].map((source) => () => new Response(Readable.toWeb(Readable.from(source))).text())),
  fromWeb: () => json(Readable.fromWeb(Response.json({ a: 'é' }).body)),
  'Duplex.fromWeb': () => text(Duplex.fromWeb(new TransformStream()).end('echo')),
  'Duplex.toWeb': async () => (await text(new Response('x'.repeat(200_000)).body.pipeThrough(Duplex.toWeb(new PassThrough())))).length,
  pipeline: () => outcomes(() => pipeline(failing, new PassThrough(), text), () => pipeline(new Response('web').body, new PassThrough(), text)),
  readline: () => Readable.from(createInterface({ input: Readable.from(['a\r', '\nb', 'c\n\nd']), crlfDelay: Infinity })).toArray(),
  files: inTempDir(async (dir) => {
    await fsPromises.mkdir(`${dir}/a/b`, { recursive: true });
    await pipeline(Readable.from(['one', 'two']), fs.createWriteStream(`${dir}/a/b/c`));
    fs.appendFileSync(`${dir}/a/b/c`, '21', 'hex');
    fs.renameSync(`${dir}/a`, `${dir}/z`);
    const file = `${dir}/z/b/c`;
    return [fs.readdirSync(dir, { recursive: true }), fs.statSync(file).size, fs.readFileSync(file, 'utf8'), await text(fs.createReadStream(file, { start: 2, end: 4 }))];
  }),
  'file errors': inTempDir(async (dir) => {
    fs.writeFileSync(`${dir}/a`, '');
    return [
      await outcome(() => text(fs.createReadStream(`${dir}/b`))),
      await outcomes(() => fs.readFileSync(dir), () => fs.mkdirSync(dir), () => fs.rmdirSync(dir), () => fs.readdirSync(`${dir}/a`), () => fs.writeFileSync(`${dir}/a`, '', { flag: 'wx' })),
    ];
  }),
};

export const unsupported = {
  'writing outside the temporary folder': [() => fs.writeFileSync('data.json', ''), /EROFS.*only \/tmp is writable/],
  // The name is computed, because a deploy bundles the files that the code names.
  'a file that is not included': [() => fs.readFileSync('APP.TOML'.toLowerCase()), /ENOENT.*"include"/],
  'file handles': [async () => fsPromises.open('/tmp/a', 'w'), /fs.promises.open is not supported/],
};
