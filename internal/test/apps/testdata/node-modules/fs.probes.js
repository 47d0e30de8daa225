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
