// node:process completes the global from js/runtime/process.ts. Like workerd, it describes itself as Node.js on Linux,
// because packages such as hono/adapter use that to decide whether to read process.env.
import EventEmitter from 'node:events';
import { host } from '../host.ts';
import { instance, nodeSettings } from '../runtime/engine.ts';
import { codedError, unsupported } from './internal/errors.ts';

const nodeVersion = '22.19.0';
const startTime = Date.now();

function hrtime([seconds, nanoseconds] = [0, 0]): number[] {
  const elapsed = hrtime.bigint() - BigInt(seconds) * 1_000_000_000n - BigInt(nanoseconds);
  return [Number(elapsed / 1_000_000_000n), Number(elapsed % 1_000_000_000n)];
}
hrtime.bigint = () => BigInt(Math.round(performance.now() * 1e6));

/** Returns a stream that writes to the function's log. Each write is one entry. */
function logStream(fd: number, print: (line: string) => void) {
  function write(chunk?: string | Uint8Array, ...args: unknown[]): boolean {
    const text = typeof chunk === 'string' ? chunk : new TextDecoder().decode(chunk);
    if (text) print(text.replace(/\n$/, ''));
    const callback = args.at(-1);
    if (typeof callback === 'function') process.nextTick(callback);
    return true;
  }
  return Object.assign(new EventEmitter(), { fd, writable: true, write, end: write });
}

// The engine does not measure these. Health endpoints report them routinely, so they are zero, as on workerd.
const memoryUsage = Object.assign(() => ({ rss: 0, heapTotal: 0, heapUsed: 0, external: 0, arrayBuffers: 0 }), { rss: () => 0 });

Object.setPrototypeOf(process, new EventEmitter());

export = Object.assign(process, unsupported('process', ['abort', 'binding', 'chdir', 'cpuUsage', 'dlopen', 'kill', 'loadEnvFile', 'resourceUsage']), {
  title: 'perigee',
  release: { name: 'node' },
  version: `v${nodeVersion}`,
  versions: { node: nodeVersion },
  platform: 'linux',
  arch: 'wasm32',
  pid: 1,
  ppid: 0,
  argv: ['perigee'],
  argv0: 'perigee',
  execArgv: [],
  execPath: '/perigee',
  features: {},
  config: { variables: {} },
  stdout: logStream(1, console.log.bind(console)),
  stderr: logStream(2, console.warn.bind(console)),
  hrtime,
  memoryUsage,
  uptime: () => (Date.now() - startTime) / 1000,
  umask: () => 0o22,
  exit(code = 0): never {
    if (nodeSettings?.server && instance.event) host('command.exit', Number(code) & 0xff); // the node starts another instance
    throw codedError('ERR_PROCESS_EXIT', `the program called process.exit(${code})`);
  },
});
