// Deno's functions for reading the files that the manifest lists under include. The bundler adds this module to Deno
// projects, and to other programs that call one of these functions.
//perigee:provides perigeeDeno.readTextFile perigeeDeno.readTextFileSync perigeeDeno.readFile perigeeDeno.readFileSync
import '../web/streams.ts';
import fs from 'node:fs';
import { fromUTF8 } from './bytes.ts';
import { deno } from './deno.ts';

type Path = string | URL;

const SeekMode = { Start: 0, Current: 1, End: 2 };

const kindOf = (entry: fs.Stats | fs.Dirent) => ({ isFile: entry.isFile(), isDirectory: entry.isDirectory(), isSymlink: false });
const readFile = (path: Path) => new Uint8Array(fs.readFileSync(path));
const readDir = (path: Path) => fs.readdirSync(path, { withFileTypes: true }).map((entry) => ({ name: entry.name, ...kindOf(entry) }));

function stat(path: Path): object {
  const info = fs.statSync(path);
  return { ...kindOf(info), size: info.size, mode: info.mode, mtime: info.mtime, atime: null, birthtime: null };
}

function open(path: Path, options: Record<string, unknown> = {}): object {
  if (options.write || options.append) throw new TypeError('Deno.open only supports reading');
  const bytes = readFile(path);
  let position = 0;
  let readable: ReadableStream | undefined;
  const seekSync = (offset: number | bigint, mode: number) => (position = Number(offset) + [0, position, bytes.length][mode]);
  const readSync = (buffer: Uint8Array) => {
    if (position >= bytes.length) return null;
    const part = bytes.subarray(position, position + buffer.length);
    buffer.set(part);
    position += part.length;
    return part.length;
  };
  return {
    seekSync,
    readSync,
    statSync: () => stat(path),
    seek: async (offset: number | bigint, mode: number) => seekSync(offset, mode),
    read: async (buffer: Uint8Array) => readSync(buffer),
    stat: async () => stat(path),
    close() {},
    get readable() {
      return (readable ??= new Response(bytes.subarray(position)).body!);
    },
  };
}

/** Converts the error for a missing file, which Deno programs recognize by its class. */
function withDenoErrors<T>(operation: (path: Path, options?: Record<string, unknown>) => T): typeof operation {
  return (path, options) => {
    try {
      return operation(path, options);
    } catch (e) {
      const { code, message } = e as NodeJS.ErrnoException;
      throw code === 'ENOENT' ? Object.assign(new deno.errors.NotFound(message), { code }) : e;
    }
  };
}

const operations = { open, stat, lstat: stat, readFile, readTextFile: (path: Path) => fromUTF8(readFile(path)) };
for (const [name, operation] of Object.entries(operations)) {
  const sync = withDenoErrors<unknown>(operation);
  Object.assign(deno, { [`${name}Sync`]: sync, [name]: async (...args: Parameters<typeof sync>) => sync(...args) });
}

const readDirSync = withDenoErrors(readDir);
Object.assign(deno, {
  SeekMode,
  readDirSync,
  async *readDir(path: Path) {
    yield* readDirSync(path);
  },
});
