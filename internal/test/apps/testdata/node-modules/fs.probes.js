// Seeded random operations on a small tree of paths. Each result or error must equal that of Node.js on a real disk.
import fs from 'node:fs';
import { promisify } from 'node:util';

function generator(seed) {
  const next = (n) => ((seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0) >>> 8) % n;
  return { next, pick: (...choices) => choices[next(choices.length)] };
}

function operations({ next, pick }, root) {
  const name = () => pick('a', 'a', 'b', 'c');
  const plain = () => `${root}/${Array.from({ length: pick(1, 1, 1, 2, 2, 3) }, name).join('/')}`;
  const odd = () => pick(`${plain()}/`, `${plain()}/../${name()}`, `${root}/./${name()}`, `${root}//${name()}`);
  const path = () => [plain, plain, plain, plain, plain, odd, odd, () => Buffer.from(plain()), () => new URL(`file://${plain()}`), () => pick('', null, `${root}/a\0`)][next(10)]();
  const data = () => pick('one', 'twö', '', '6869', Buffer.from('buffer'), new Uint16Array([1, 2, 3]).subarray(1), 'a longer text', 5, undefined);
  const flag = () => pick(undefined, undefined, null, 'w', 'a', 'wx', 'ax', 'r', 'r+', 'w+', 'a+', 'as', 'bad', fs.constants.O_WRONLY | fs.constants.O_CREAT);
  const encoding = () => pick(undefined, undefined, null, 'utf8', 'hex', 'latin1', 'bad');
  const options = () => pick(undefined, undefined, encoding(), { flag: flag() }, { flag: flag(), encoding: encoding() });
  return [
    () => ['writeFile', path(), data(), options()],
    () => ['appendFile', path(), data(), options()],
    () => ['readFile', path(), options()],
    () => ['mkdir', path()],
    () => ['mkdir', plain(), { recursive: pick(true, true, false, undefined, 'yes') }],
    () => ['readdir', path(), pick(undefined, { withFileTypes: true })],
    () => ['readdir', plain(), { recursive: true }],
    () => [pick('stat', 'lstat'), path()],
    () => ['access', path()],
    () => ['rename', path(), path()],
    () => ['rename', plain(), plain()],
    () => ['copyFile', path(), path(), pick(undefined, 0, fs.constants.COPYFILE_EXCL)],
    () => ['truncate', path(), pick(undefined, 2, 9, -1)],
    () => ['unlink', path()],
    () => ['rmdir', path()],
    () => ['rm', plain(), pick(undefined, { force: true }, { recursive: true })],
    () => ['writeStream', plain(), { flags: pick(undefined, 'a', 'wx', 'r+'), start: pick(undefined, undefined, 2) }],
    () => ['readStream', plain(), { start: pick(undefined, 1, 20), end: pick(undefined, 0, 3) }],
  ];
}

const streams = {
  writeStream: (path, options) => new Promise((resolve, reject) => fs.createWriteStream(path, options).on('error', reject).on('close', resolve).end('stream')),
  readStream: async (path, options) => Buffer.concat(await fs.createReadStream(path, options).toArray()),
};

const forms = {
  sync: (name, args) => fs[`${name}Sync`](...args),
  callback: (name, args) => promisify(fs[name])(...args),
  promise: (name, args) => fs.promises[name](...args),
};

function describe(value) {
  if (Array.isArray(value)) return value.map(describe).sort();
  if (value?.isFile) return `${value.name ?? ''} ${value.isFile() ? `file ${value.size}` : 'directory'}`;
  return Buffer.isBuffer(value) ? value.toString('hex') : value;
}

function contents(root) {
  return fs.readdirSync(root, { recursive: true }).sort().map((name) => (fs.statSync(`${root}/${name}`).isFile() ? `${name}=${fs.readFileSync(`${root}/${name}`, 'hex')}` : name));
}

async function run(seed) {
  const random = generator(seed);
  const root = fs.mkdtempSync('/tmp/fs-probe-');
  const choices = operations(random, root);
  const log = [];
  for (let i = 0; i < 150; i++) {
    const [name, ...args] = random.pick(...choices)();
    const form = random.pick(...Object.keys(forms));
    let outcome;
    try {
      outcome = describe(await (streams[name] ? streams[name](...args) : forms[form](name, args)));
    } catch (error) {
      // Node.js checks several invalid arguments in an order that depends on the form.
      outcome = error instanceof TypeError ? 'TypeError' : error.code;
    }
    log.push(JSON.stringify([form, name, args.map((arg) => (Buffer.isBuffer(arg) ? `${arg}` : arg)), outcome ?? null, contents(root)]).replaceAll(root, ''));
  }
  fs.rmSync(root, { recursive: true });
  return log;
}

export default {
  ...Object.fromEntries([1, 2, 3, 4, 5, 6].map((seed) => [`random operations with seed ${seed}`, () => run(seed)])),
  async 'file descriptors'() {
    const root = fs.mkdtempSync('/tmp/fs-probe-');
    const fd = fs.openSync(`${root}/data`, 'w+');
    const reader = await promisify(fs.open)(`${root}/data`);
    const buffer = Buffer.alloc(8);
    const steps = [
      () => fs.writeSync(fd, 'twö teas'),
      () => fs.writeSync(fd, Buffer.from('abcd'), 1, 2, 0),
      () => fs.writeSync(fd, '6869', null, 'hex'),
      async () => (await promisify(fs.write)(fd, Buffer.from('end'), { position: 13 })).bytesWritten,
      () => fs.fstatSync(reader).size,
      () => fs.readSync(reader, buffer, 2, 3, 4n),
      () => fs.readSync(reader, buffer, { length: 2 }),
      async () => (await promisify(fs.read)(reader, buffer, 6, 2, null)).bytesRead,
      () => new Promise((resolve) => fs.read(reader, { buffer, position: 12 }, (error, count, same) => resolve([error, count, same === buffer]))),
      () => fs.readFileSync(reader, 'hex'),
      () => fs.readSync(reader, buffer),
      () => fs.readSync(reader, buffer, 4, 5, 0),
      () => fs.writeSync(reader, 'x'),
      () => fs.ftruncateSync(reader),
      () => fs.ftruncateSync(fd, 3),
      () => fs.appendFileSync(fd, 'x'),
      () => fs.fsyncSync(fd),
      () => fs.closeSync(fd),
      () => fs.fstatSync(fd),
      () => promisify(fs.close)(reader),
      () => fs.openSync(`${root}/missing`, 'r'),
    ];
    const log = [];
    for (const step of steps) {
      const outcome = await (async () => step())().catch((error) => error.code);
      log.push([outcome ?? null, buffer.toString('hex'), contents(root)]);
    }
    fs.rmSync(root, { recursive: true });
    return log;
  },
  async 'a stream keeps writing to a renamed file'() {
    const root = fs.mkdtempSync('/tmp/fs-probe-');
    const stream = fs.createWriteStream(`${root}/log`);
    await promisify(stream.write).call(stream, 'one');
    fs.renameSync(`${root}/log`, `${root}/old`);
    await promisify(stream.end).call(stream, 'two');
    await fs.promises.writeFile(`${root}/copy`, fs.createReadStream(`${root}/old`));
    const result = contents(root);
    fs.rmSync(root, { recursive: true });
    return result;
  },
};
