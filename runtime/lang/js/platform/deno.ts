// The parts of the Deno namespace that HTTP servers use. The bundler replaces references to it with perigeeDeno (deno.go).
//perigee:provides perigeeDeno
import { waitUntil } from '../runtime/background.ts';
import { residency } from '../runtime/dispatch.ts';
import process from '../node/process.ts';
import { fetchDefaults } from '../web/fetch.ts';
import { config } from './config.ts';
import { serveAsProcess as register } from './entry.ts';

type ServeHandler = (request: Request, info: object) => Response | Promise<Response>;

interface ServeOptions {
  port?: number;
  hostname?: string;
  handler?: ServeHandler;
  onError?(error: unknown): Response | Promise<Response>;
  onListen?(address: object): void;
}

/** Deno.serve, and serve() of the old standard library. The gateway owns the socket, so the port is only reported back. */
export function serve(...args: (ServeHandler | ServeOptions)[]): object {
  const options = args.find((arg) => typeof arg === 'object') ?? {};
  const handler = args.find((arg) => typeof arg === 'function') ?? options.handler;
  if (!handler) throw new TypeError('Deno.serve needs a handler function');
  const addr = { transport: 'tcp', hostname: options.hostname ?? '0.0.0.0', port: options.port ?? 8000 };
  register((request, env, ctx) => {
    // The second argument also has the members of env.
    const info = {
      ...env,
      get remoteAddr() {
        return { transport: 'tcp', hostname: request.headers.get('x-forwarded-for') ?? '', port: 0 };
      },
    };
    const call = () => Reflect.apply(handler, options, [request, info, ctx]) as Response | Promise<Response>;
    return options.onError ? Promise.resolve().then(call).catch(options.onError) : call();
  });
  options.onListen?.(addr);
  return { addr, finished: new Promise(() => {}), shutdown: async () => {}, ref() {}, unref() {} };
}

/** Registers a job for a schedule of the manifest, which must be known at deploy time. */
function cron(name: string, schedule: string, job: () => unknown): Promise<void> {
  if (typeof schedule !== 'string' || typeof job !== 'function') throw new TypeError('Deno.cron only supports a name, a cron expression and a function');
  if (/(^|[,-])\d/.test(schedule.trim().split(/\s+/)[4] ?? '')) throw new TypeError(`Deno.cron("${name}"): write days of the week as names, because Deno and Perigee number them differently`);
  if (!config.triggers?.some((t) => t.kind === 'cron' && t.name === schedule)) {
    throw new TypeError(`Deno.cron("${name}") needs its schedule in perigee.toml: add [[on]] with cron = "${schedule}"`);
  }
  addEventListener('scheduled', (event) => ((event as unknown as Perigee.ScheduledController).cron === schedule ? job() : undefined));
  return Promise.resolve();
}

function unsupported(names: string, advice: string): object {
  const entries = names.split(' ').map((name) => [
    name,
    function () {
      throw new TypeError(`Deno.${name} is not supported: ${advice}`);
    },
  ]);
  return Object.fromEntries(entries);
}

const errorNames = ['NotFound', 'PermissionDenied', 'NotCapable', 'AlreadyExists', 'BadResource', 'Http', 'InvalidData', 'TimedOut'];

export const deno = {
  serve,
  cron,
  upgradeWebSocket: (request: Request, options?: { protocol?: string }) => residency.upgradeForDeno!(request, options), // websocket-server.ts
  env: {
    get: (name: string) => (Object.hasOwn(process.env, name) ? process.env[name] : undefined),
    has: (name: string) => Object.hasOwn(process.env, name),
    set: (name: string, value: string) => void (process.env[name] = value),
    delete: (name: string) => void delete process.env[name],
    toObject: () => ({ ...process.env }),
  },
  args: [],
  noColor: true,
  build: { os: 'linux', arch: 'wasm32' },
  version: { deno: '2.0.0' },
  cwd: () => process.cwd(),
  errors: Object.fromEntries(errorNames.map((name) => [name, class extends Error { override name = name; }])),
  /** Supabase's EdgeRuntime.waitUntil. */
  waitUntil,
  ...unsupported('openKv', 'keep the data in a bucket or a SQL database (docs/data/storage.md)'),
  ...unsupported('listen listenTls serveHttp', 'use Deno.serve'),
  ...unsupported('connect connectTls startTls', 'use node:net or node:tls'),
  ...unsupported('writeFile writeTextFile mkdir remove Command exit', 'a function has no disk or processes'),
};

Object.assign(globalThis, { perigeeDeno: deno });

fetchDefaults.userAgent = 'Deno';
