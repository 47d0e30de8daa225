// esbuild passes a require() of a computed name to the global require. This one finds the modules that nodefiles.go
// has bundled for that purpose.
import loaders from 'perigee-modules:';
import { codedError } from './errors.ts';

const suffixes = ['', '.js', '.json', '/index.js'];

function resolve(name: string): string {
  const path = /^(\/|file:)/.test(name) ? decodeURIComponent(new URL(name.replace(/^\/+/, '/'), 'file:///').pathname) : name;
  const found = suffixes.map((suffix) => path + suffix).find((candidate) => loaders.has(candidate));
  if (found) return found;
  throw codedError('MODULE_NOT_FOUND', `Cannot find module '${name}': import it by a literal name, or add it to "include" in perigee.toml and use its absolute path`);
}

Object.assign(globalThis, { require: Object.assign((name: string) => loaders.get(resolve(name))!(), { resolve, cache: {}, extensions: {} }) });
