// Bundles the app in the current folder as Wrangler does, and serves it with workerd on $HOST:$PORT.
import { builtinModules, createRequire } from 'node:module';
import { build } from 'esbuild';
import { Miniflare } from 'miniflare';

const { runtime, entry, files, env, miniflare } = JSON.parse(process.argv[2]);
if (runtime !== 'workerd') process.env.MINIFLARE_WORKERD_PATH = createRequire(import.meta.url)(runtime).default;

// workerd provides the Node.js modules, but only to `import`.
const nodeModules = {
  name: 'node',
  setup(bundler) {
    bundler.onResolve({ filter: new RegExp(`^(node:.*|${builtinModules.join('|')})$`) }, ({ path, kind }) => ({
      path: path.replace(/^(node:)?/, 'node:'),
      ...(kind === 'require-call' ? { namespace: 'required' } : { external: true }),
    }));
    bundler.onLoad({ filter: /./, namespace: 'required' }, ({ path }) => ({ contents: `import m from '${path}'; module.exports = m;` }));
  },
};

const { outputFiles } = await build({
  entryPoints: [entry],
  bundle: true,
  write: false,
  format: 'esm',
  jsx: 'automatic',
  keepNames: true,
  logLevel: 'error',
  conditions: ['workerd', 'worker', 'browser'],
  external: ['cloudflare:*'],
  loader: { '.html': 'text', '.bin': 'binary' },
  define: { 'process.env.NODE_ENV': '"production"' },
  plugins: [nodeModules],
});

const options = {
  host: process.env.HOST,
  port: Number(process.env.PORT),
  cf: false, // otherwise Miniflare downloads the value of request.cf
  compatibilityDate: '2026-04-01',
  compatibilityFlags: ['nodejs_compat'],
  modules: [{ type: 'ESModule', path: 'bundle.js', contents: outputFiles[0].text }],
  bindings: env,
  ...(files && { assets: { directory: files, binding: 'ASSETS', routerConfig: { has_user_worker: true } } }),
  ...miniflare,
};

// Miniflare itself implements Workflows, and its earlier release lacks much of their API.
const next = miniflare.workflows && (await import('miniflare-next'));
await (next ? new next.Miniflare(next.convertV4MiniflareOptions(options)) : new Miniflare(options)).ready;
