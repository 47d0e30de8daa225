// workerd has one /tmp for each context. Here each request gets a directory in it, which it sees as /tmp.
//
// All functions and streams of node:fs end in the synchronous methods of one native object, which take normalized URLs. So these
// methods are the only place that translates paths.
import { fileSystem, workingDirectory } from 'perigee-host:internals';
import { settings } from './bindings.js';
import { activity, unattributed } from './lifetime.js';
import { bindStreamSources, currentUser } from './streams.js';
import { warnRarely } from './warnings.js';

/** @import { Lifetime } from './lifetime.js' */

const { URL } = globalThis;

const lostRequest = '/tmp belongs to a request, and this callback has lost its request: open the file earlier, or wrap the callback in AsyncLocalStorage.bind';
const endedRequest = '/tmp was deleted when its request ended: pass the work to ctx.waitUntil. '
  + 'If one loop runs the jobs of several requests, wrap each job in AsyncLocalStorage.bind';

/** Matches what a real path has before the one that the program sees. The errors of chdir lack the first slash. */
const hiddenPrefix = /tmp\/\.perigee-request-\d+\//g;

/** These methods get the real /tmp for the path /tmp itself. They reveal nothing about it, and cannot change it. */
const safeOnRoot = ['stat', 'mkdir', 'rm', 'renameOrCopy'];

/** The requests that have used /tmp, with the descriptors that they have opened there. @type {Map<Lifetime, Set<number>>} */
const users = new Map();

/** The requests that have changed their working directory. @type {WeakMap<Lifetime, string>} */
const workingDirectories = new WeakMap();

/** Each of these recreates an entry that the top-level code has left in /tmp. @type {(() => void)[]} */
const startupEntries = [];

const prototype = Object.getPrototypeOf(fileSystem);

/** @type {NativeFileSystem} */
const native = Object.fromEntries(Object.getOwnPropertyNames(prototype).map((name) => [name, prototype[name].bind(fileSystem)]));

/** Top-level code has a /tmp of its own, which workerd discards. */
const isStarting = () => activity.contexts === 0;

/** @param {URL} url */
const segmentsOf = (url) => url.pathname.split('/').filter(Boolean);

/** @param {unknown} path */
const isTopDirectory = (path) => path instanceof URL && segmentsOf(path).length === 0;

/** @param {Lifetime} lifetime */
const directoryOf = ({ id }) => `/tmp/.perigee-request-${id}`;

/** @param {string} path */
const urlOf = (path) => new URL(`file://${path.split('/').map(encodeURIComponent).join('/')}`);

/** @param {string} text */
const hideDirectory = (text) => text.replace(hiddenPrefix, '');

/**
 * @param {string} method
 * @param {unknown} path
 */
function toRealPath(method, path) {
  if (!(path instanceof URL)) return path;

  const [first = '', ...rest] = segmentsOf(path);
  if (decodeURIComponent(first) !== 'tmp' || (rest.length === 0 && safeOnRoot.includes(method))) return path;

  const real = new URL(path);
  real.pathname = enterDirectory() + path.pathname;
  return real;
}

/** Returns the directory of the current request, and creates it on first use. */
function enterDirectory() {
  const lifetime = currentUser();
  if (lifetime.hasEnded) {
    const message = lifetime === unattributed ? lostRequest : endedRequest;
    warnRarely(message); // existsSync and glob swallow the error
    throw Object.assign(new Error(message), { code: 'EACCES' });
  }

  const directory = directoryOf(lifetime);
  if (!users.has(lifetime)) {
    users.set(lifetime, new Set());
    activity.usesTmp = true;
    native.mkdir(urlOf(`${directory}/tmp`), { recursive: true, tmp: false });
    for (const recreate of startupEntries) recreate();
  }
  return directory;
}

/** @param {() => any} operation */
function withVisibleErrors(operation) {
  try {
    return operation();
  } catch (error) {
    const fields = Object(error);
    for (const name of ['stack', 'message', 'path', 'dest']) {
      if (typeof fields[name] === 'string') Reflect.set(fields, name, hideDirectory(fields[name]));
    }
    throw error;
  }
}

/**
 * @param {string} method
 * @param {unknown[]} args
 */
function callAsRequest(method, args) {
  if (method === 'link' && isTopDirectory(args[1])) { // it would lead to the real /tmp
    throw Object.assign(new Error('a link cannot point to /: link to a directory in it instead'), { code: 'EPERM' });
  }
  if (isStarting()) return native[method](...args);
  if (method === 'readdir' && isTopDirectory(args[0]) && Object(args[1]).recursive) return listEverything();

  const realArgs = args.map((arg) => toRealPath(method, arg));
  const result = withVisibleErrors(() => native[method](...realArgs));

  if (method === 'open' && realArgs[0] !== args[0]) users.get(currentUser())?.add(result);
  if (method === 'close') users.get(currentUser())?.delete(Number(args[0]));
  if (method === 'readdir') return result.map((/** @type {NativeEntry} */ entry) => ({ ...entry, parentPath: hideDirectory(entry.parentPath) }));
  return typeof result === 'string' ? hideDirectory(result) : result;
}

/** A native listing of / would descend into the real /tmp. */
function listEverything() {
  /** @type {(path: string, recursive: boolean) => NativeEntry[]} */
  const list = (path, recursive) => fileSystem.readdir(urlOf(path), { recursive });
  return list('/', false).flatMap((top) => [top, ...list(`/${top.name}`, true).map((entry) => ({ ...entry, name: `${top.name}/${entry.name}` }))]);
}

/** Otherwise one request's chdir would redirect the relative paths of the others. */
function separateWorkingDirectories() {
  const setCwd = workingDirectory.set;
  let initial = workingDirectory.get();

  workingDirectory.get = () => workingDirectories.get(currentUser()) ?? initial;
  workingDirectory.set = (path) => {
    const directory = process.getBuiltinModule('node:path').resolve(workingDirectory.get(), path);
    const isPrivate = !isStarting() && (directory === '/tmp' || directory.startsWith('/tmp/'));
    withVisibleErrors(() => setCwd(isPrivate ? enterDirectory() + directory : directory)); // only checks that it exists

    if (isStarting()) initial = directory;
    else workingDirectories.set(currentUser(), directory);
  };
}

/** Must be called at the end of the top-level code. As in WebAssembly, each request then gets a copy of its files. */
export function keepStartupFiles() {
  recordDirectory('/tmp');
}

/** @param {string} directory */
function recordDirectory(directory) {
  for (const { name } of native.readdir(urlOf(directory), { recursive: false })) {
    const fs = process.getBuiltinModule('node:fs'); // most programs never load it
    const path = `${directory}/${name}`;
    const stats = fs.lstatSync(path);

    if (stats.isSymbolicLink()) {
      startupEntries.push(fs.symlinkSync.bind(fs, fs.readlinkSync(path), path));
    } else if (stats.isDirectory()) {
      startupEntries.push(fs.mkdirSync.bind(fs, path));
      recordDirectory(path);
    } else {
      startupEntries.push(fs.writeFileSync.bind(fs, path, fs.readFileSync(path)));
    }
  }
}

/**
 * workerd never reuses a descriptor, so closing one twice is harmless.
 * @param {Lifetime} lifetime
 */
export function deleteFiles(lifetime) {
  const descriptors = users.get(lifetime);
  if (!descriptors) return;

  users.delete(lifetime);
  for (const descriptor of descriptors) native.close(descriptor);
  native.rm(urlOf(directoryOf(lifetime)), { recursive: true, force: true, dironly: false });
}

for (const method of Object.keys(native)) {
  if (method !== 'constructor') prototype[method] = (/** @type {unknown[]} */ ...args) => callAsRequest(method, args);
}
separateWorkingDirectories();
if (settings.mayUseTmp) bindStreamSources(); // it slows every stream down
