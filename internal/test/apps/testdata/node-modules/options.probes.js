// Optional arguments that change a result.
import EventEmitter, { once } from 'node:events';
import fs from 'node:fs/promises';
import { Readable } from 'node:stream';
import { inspect } from 'node:util';
import { outcomes } from './outcome.js';

const reject = (value) => Promise.reject(value);

function capturedError(emitter) {
  emitter.once('job', reject).emit('job', 'failed');
  return once(emitter, 'error');
}

export default {
  captureRejections: () => capturedError(new EventEmitter({ captureRejections: true })),
  'captureRejections as the default'() {
    EventEmitter.captureRejections = true;
    const emitter = new (class extends EventEmitter {})();
    EventEmitter.captureRejections = false;
    return capturedError(emitter);
  },
  async 'captureRejections destroys a stream'() {
    const stream = new Readable({ captureRejections: true });
    return [await capturedError(stream), stream.destroyed];
  },
  async 'file options'() {
    const dir = await fs.mkdtemp('/tmp/options');
    const file = `${dir}/a`;
    const signal = AbortSignal.abort();
    await fs.writeFile(file, 'abc');
    const results = await outcomes(
      () => fs.writeFile(file, '', { signal }),
      () => fs.readFile(file, { signal }),
      () => fs.readFile(file, { flag: 'wx+' }),
      () => fs.readdir(dir, 'hex'),
      () => fs.readdir(dir, { encoding: 'buffer' }),
      async () => inspect((await fs.stat(file, { bigint: true })).size),
    );
    results.push(await fs.readFile(`${dir}/new`, { flag: 'a+' }));
    await fs.rm(dir, { recursive: true });
    return results;
  },
  'inspect Web objects': () => inspect([new Headers({ a: '1' }), new URLSearchParams('a=1&a=2'), new URLSearchParams()], { breakLength: Infinity }),
};
