// node:module. A program is one bundled script, so only built-in modules can be loaded by a name computed at run time.
//perigee:provides getBuiltinModule
import loaders from 'perigee-builtins:';
import { codedError, unsupported } from './internal/errors.ts';

const findLoader = (name: string) => loaders.get(name.replace(/^node:/, ''));
const getBuiltinModule = (name: string) => findLoader(name)?.();

function resolve(name: string): string {
  if (findLoader(name)) return name;
  throw codedError('MODULE_NOT_FOUND', `Cannot find module '${name}': only modules that are imported by a literal name are deployed`);
}

Object.assign(process, { getBuiltinModule });

const { Module, ...missing } = unsupported('module', ['Module', 'SourceMap', 'register', 'registerHooks', 'syncBuiltinESMExports']);

export = Object.assign(Module, missing, {
  Module,
  builtinModules: [...loaders.keys()],
  createRequire: () => Object.assign((name: string) => getBuiltinModule(resolve(name)), { resolve, cache: {}, extensions: {} }),
  findSourceMap: () => undefined,
  isBuiltin: (name: string) => findLoader(name) !== undefined,
});
