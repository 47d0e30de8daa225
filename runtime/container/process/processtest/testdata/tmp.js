// Each visitor uses the same paths, by every way that leads to the file system.
import fs, { createReadStream, createWriteStream, readFileSync, writeFileSync } from 'node:fs';
import * as promises from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { cwd } from 'node:process';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';

fs.mkdirSync('/tmp/startup');
writeFileSync('/tmp/startup/template', 'Dear ');
fs.symlinkSync('template', '/tmp/startup/link');
fs.symlinkSync('.', '/tmp/startup/loop');

/** @param {string} path */
const call = async (path) => (await fetch(`http://origin.test/${path}`)).text();

/** @param {() => unknown} operation */
async function outcome(operation) {
  try {
    return await operation();
  } catch (error) {
    return [error.code, error.message, error.path, error.dest, error.stack.split('\n', 1)[0]];
  }
}

/** @param {string} visitor */
async function write(visitor) {
  fs.mkdirSync('/tmp/own/a b', { recursive: true });
  writeFileSync('/tmp/own/named', visitor);
  fs.writeFileSync(`${tmpdir()}/own/default`, visitor);
  require('fs').writeFileSync('/tmp/own/required', visitor);
  (await import('node:fs')).writeFileSync(Buffer.from('/tmp/own/buffer'), visitor);
  process.getBuiltinModule('fs').writeFileSync(new URL('file:////%74mp/own/a%20b/url'), visitor);
  await promises.writeFile('../tmp/own/relative', visitor);
  await promisify(fs.writeFile)('/dev/../tmp/own/callback', visitor);
  await pipeline([visitor], createWriteStream('/tmp/own/stream'));

  const handle = await promises.open('/tmp/own/handle', 'w');
  await handle.write(visitor);
  await handle.close();

  fs.symlinkSync('/tmp/own/named', '/tmp/own/absolute');
  fs.symlinkSync('../named', '/tmp/own/a b/link');
  fs.symlinkSync(new URL('file:///tmp/own'), '/tmp/top');
  fs.linkSync('/tmp/own/named', '/tmp/own/hard');
  fs.cpSync('/tmp/own/named', '/tmp/own/copy');
  fs.renameSync('/tmp/own/copy', '/tmp/own/renamed');
  process.chdir('/tmp/own');
}

const reads = {
  files: () => fs.readdirSync('.').filter((name) => name !== 'a b').sort().map((name) => `${name}=${readFileSync(name)}`),
  stream: () => text(createReadStream('a b/url')),
  streamPath: () => createReadStream('/tmp/own/named').destroy().path,
  blob: async () => (await fs.openAsBlob('/tmp/top/a b/link')).text(),
  cwd: () => [cwd(), process.cwd()],
  links: () => ['/tmp/own/absolute', 'a b/link', '/tmp/top'].flatMap((path) => [fs.readlinkSync(path), fs.realpathSync(path)]),
  listing: () => fs.readdirSync('/tmp').sort(),
  entries: () => fs.readdirSync('/tmp/own', { recursive: true, withFileTypes: true }).map((entry) => `${entry.parentPath} ${entry.name}`).sort(),
  everything: () => fs.readdirSync('/', { recursive: true }).filter((name) => name.startsWith('tmp')).sort(),
  opendir: async () => (await Array.fromAsync(await promises.opendir('a b'), (entry) => entry.parentPath)),
  glob: () => fs.globSync('tmp/*/named', { cwd: '/' }),
  mkdir: () => fs.mkdirSync('/tmp/new/deep', { recursive: true }),
  mkdtemp: () => fs.mkdtempSync('/tmp/new/x-').split('-', 1)[0],
  missing: () => promises.readFile('/tmp/missing'),
  missingSource: () => fs.renameSync('/tmp/missing', '/tmp/other'),
  missingDirectory: () => process.chdir('/tmp/missing'),
  missingStream: () => text(createReadStream('/tmp/missing')),
  removeRoot: () => fs.rmSync('/tmp', { recursive: true, force: true }),
  removeTop: () => fs.rmSync('/', { recursive: true, force: true }),
  moveRoot: () => fs.renameSync('/tmp', '/tmp/new/root'),
  replaceRoot: () => fs.renameSync('/tmp/new', '/tmp'),
  copyRoot: () => fs.copyFileSync('/tmp', '/tmp/copy'),
  remove: () => fs.rmSync('/tmp/new', { recursive: true }),
};

class Parts {
  type = 'bytes';
  #paths = ['/tmp/startup/template', '/tmp/file'];

  /** @param {ReadableByteStreamController} controller */
  async pull(controller) {
    controller.enqueue(new Uint8Array(await promises.readFile(this.#paths.shift())));
    if (this.#paths.length === 0) controller.close();
  }
}

let forgotten;

/** @type {Record<string, (visitor: string, context: { waitUntil(work: Promise<unknown>): void }) => unknown>} */
const routes = {
  async all(visitor) {
    fs.rmSync('/tmp/startup', { recursive: true, force: true });
    await write(visitor);
    await call('meet');

    const results = [];
    for (const [name, read] of Object.entries(reads)) results.push(`${name}: ${JSON.stringify(await outcome(read))}`);
    return results.join('\n');
  },
  letter(visitor) {
    fs.appendFileSync('/tmp/startup/template', visitor);
    return readFileSync('/tmp/startup/link');
  },
  escape: () => outcome(() => fs.symlinkSync('..', '/tmp/top')),

  // workerd keeps no async context in these generators and sources.
  lostPath: () => new Response(async function* () {
    yield Buffer.from(String(await outcome(() => readFileSync('/tmp/startup/template'))));
  }()),
  generator(visitor) {
    writeFileSync('/tmp/file', visitor);
    return new Response(ReadableStream.from(async function* () {
      yield readFileSync('/tmp/startup/template');
      await scheduler.wait(1);
      yield readFileSync('/tmp/file');
    }()));
  },
  pull(visitor) {
    writeFileSync('/tmp/file', visitor);
    return new Response(new ReadableStream(new Parts()));
  },
  lostStream(visitor) {
    writeFileSync('/tmp/file', visitor);
    return new Response(ReadableStream.from(createReadStream('/tmp/file')));
  },

  background(visitor, context) {
    writeFileSync('/tmp/file', visitor);
    forgotten = { descriptor: fs.openSync('/tmp/file'), resume: Promise.withResolvers() };
    forgotten.lateRead = forgotten.resume.promise.then(() => outcome(() => readFileSync('/tmp/file')));
    context.waitUntil(call('wait').then(() => call(`read/${readFileSync('/tmp/file')}`)));
  },
  descriptor: () => outcome(() => fs.fstatSync(forgotten.descriptor).size),
  lateRead() {
    forgotten.resume.resolve();
    return forgotten.lateRead;
  },
};

export default {
  async fetch(request, _env, context) {
    const { pathname, search } = new URL(request.url);
    const result = await routes[pathname.slice(1)]?.(search.slice(1), context);
    return result instanceof Response ? result : new Response(String(result));
  },
};
