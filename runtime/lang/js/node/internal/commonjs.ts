// The CommonJS module system. The bundler defines each module with perigeeDefine (builder/source/commonjs.go),
// and resolves calls of require with a literal name itself. The require functions here serve all other uses.
import { define } from '../../web/define.ts';
import { codedError, invalidType } from './errors.ts';

type Wrapper = (exports: unknown, module: Module, require: Require) => void;
type Require = ((name: string) => unknown) & { resolve(name: string): string; main: Module | undefined };

/** A loader, or the reason why the file cannot be loaded. */
export type Loader = (() => unknown) | string;

/** The modules by absolute path. A package is also listed under its folder, and a built-in module as node:NAME. */
export const modules = new Map<string, { filename: string; load: Loader }>();

const cache: Record<string, Module | undefined> = Object.create(null);
const extensions = {};
const loading: Module[] = [];
let main: Module | undefined;
let mainFilename: string | undefined;

export function setMainFile(filename: string | undefined): void {
  mainFilename = filename;
}

const dirname = (path: string): string => path.slice(0, path.lastIndexOf('/')) || '/';

function normalize(path: string): string {
  const parts: string[] = [];
  for (const part of path.split('/')) {
    if (part === '..') parts.pop();
    else if (part && part !== '.') parts.push(part);
  }
  return `/${parts.join('/')}`;
}

function packageFolders(dir: string): string[] {
  if (dir === '/') return ['/node_modules'];
  return [...(dir.endsWith('/node_modules') ? [] : [`${dir}/node_modules`]), ...packageFolders(dirname(dir))];
}

class Module {
  id: string;
  path: string;
  exports: unknown = {};
  loaded = false;
  children: Module[] = [];
  declare parent: Module | null;

  constructor(public filename: string, parent: Module | null) {
    this.id = parent ? filename : '.';
    this.path = dirname(filename);
    define(this, { parent });
    parent?.children.push(this);
  }

  get paths(): string[] {
    return packageFolders(this.path);
  }

  require(name: string): unknown {
    return load(name, this.path);
  }
}

/** Stands for the platform's code that loads a handler, or for an ES module. */
const outerModule = new Module('/', null);

const suffixes = ['', '.js', '.json', '/index.js', '/index.json'];

function find(name: string, dir: string): { filename: string; load: Loader } {
  if (typeof name !== 'string') throw invalidType('id', 'of type string');
  const builtin = modules.get(name.startsWith('node:') ? name : `node:${name}`);
  if (builtin) return { filename: name, load: builtin.load };
  let paths: string[];
  if (name.startsWith('file:')) paths = [decodeURIComponent(new URL(name).pathname)]; // from import()
  else if (name.startsWith('/')) paths = [name];
  else if (/^\.\.?(\/|$)/.test(name)) paths = [`${dir}/${name}`];
  else paths = packageFolders(dir).map((folder) => `${folder}/${name}`);
  for (const path of paths.map(normalize)) {
    for (const suffix of suffixes) {
      const found = modules.get(path === '/' ? suffix : path + suffix);
      if (found) return found;
    }
  }
  throw codedError('MODULE_NOT_FOUND', `Cannot find module '${name}': require it by a literal name, or add its file to "include" in perigee.toml`);
}

function load(name: string, dir: string): unknown {
  const found = find(name, dir);
  if (typeof found.load === 'string') throw codedError('MODULE_NOT_FOUND', `Cannot find module '${name}': ${found.load}`);
  return found.load();
}

function createRequire(filename: string): Require {
  const dir = dirname(filename);
  const require = (name: string): unknown => load(name, dir);
  function resolve(name: string, { paths = [dir] } = {}): string {
    for (const from of paths.slice(0, -1)) {
      try {
        return find(name, normalize(from)).filename;
      } catch {
        // The next folder may have it.
      }
    }
    return find(name, normalize(paths.at(-1) ?? dir)).filename;
  }
  resolve.paths = () => packageFolders(dir);
  return Object.assign(require, { resolve, main, cache, extensions });
}

function run(filename: string, wrapper: Wrapper): Module {
  const isMain = normalize(filename) === mainFilename && !main;
  const module = (cache[filename] = new Module(filename, isMain ? null : (loading.at(-1) ?? main ?? outerModule)));
  if (isMain) define(process, { mainModule: (main = module) });
  loading.push(module);
  try {
    wrapper(module.exports, module, wrapper.length > 2 ? createRequire(filename) : (undefined as never));
  } catch (error) {
    delete cache[filename];
    throw error;
  } finally {
    loading.pop();
  }
  module.loaded = true;
  return module;
}

/** The only key of a definition is the module's relative path. */
declare const perigeeDefine: { all?: { definition: Record<string, Wrapper>; load: () => unknown }[] };

for (const entry of perigeeDefine.all ?? []) {
  const [key] = Object.keys(entry.definition);
  // The files of a workspace may be outside the function's folder, where their paths can equal those inside.
  const path = `/${key.replace(/^(\.\.\/)+/, '')}`;
  const filename = modules.has(path) ? `/./${key}` : path;
  entry.load = () => (cache[filename] ?? run(filename, entry.definition[key])).exports;
  modules.set(filename, { filename, load: entry.load });
}

define(globalThis, { perigeeCreateRequire: createRequire, require: createRequire('/') });
