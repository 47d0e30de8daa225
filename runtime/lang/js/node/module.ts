// node:module. Only a Node.js program can load other than built-in modules by a computed name (internal/commonjs.ts).
//perigee:provides getBuiltinModule
import loaders from 'perigee-builtins:';
import { codedError, unsupported } from './internal/errors.ts';

const findLoader = (name: string) => loaders.get(name.replace(/^node:/, ''));
const getBuiltinModule = (name: string) => findLoader(name)?.();

function resolve(name: string): string {
  if (findLoader(name)) return name;
  throw codedError('MODULE_NOT_FOUND', `Cannot find module '${name}': only modules that are imported by a literal name are deployed`);
}

type Require = ((name: string) => unknown) & { resolve(name: string): string };

const builtinRequire = Object.assign((name: string) => getBuiltinModule(resolve(name)), { resolve, cache: {}, extensions: {} });

function createRequire(location: string | URL): Require {
  const create = Reflect.get(globalThis, 'perigeeCreateRequire') as ((filename: string) => Require) | undefined;
  const filename = String(location).startsWith('file:') ? decodeURIComponent(new URL(location).pathname) : String(location);
  const bundled = create?.(filename) ?? builtinRequire;
  return Object.assign((name: string) => getBuiltinModule(name) ?? bundled(name), bundled, {
    resolve: (name: string) => (findLoader(name) ? name : bundled.resolve(name)),
  });
}

Object.assign(process, { getBuiltinModule });

const { Module, ...missing } = unsupported('module', ['Module', 'SourceMap', 'register', 'registerHooks', 'syncBuiltinESMExports']);

export = Object.assign(Module, missing, {
  Module,
  builtinModules: [...loaders.keys()],
  createRequire,
  findSourceMap: () => undefined,
  isBuiltin: (name: string) => findLoader(name) !== undefined,
});
