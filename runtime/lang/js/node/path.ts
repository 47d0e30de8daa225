import path from '../../modules/npm/path.js';
import { unsupported } from './internal/errors.ts';

const functions = Object.entries(path).flatMap(([name, value]) => (typeof value === 'function' ? [name] : []));

/** File servers use this to reject paths, on every system. */
const isAbsoluteOnWindows = (name: string): boolean => /^([a-z]:)?[\\/]/i.test(name);

export = Object.assign(path, unsupported('path', ['matchesGlob']), {
  toNamespacedPath: (name: string) => name,
  win32: { ...unsupported('path.win32', functions), isAbsolute: isAbsoluteOnWindows, sep: '\\', delimiter: ';' },
});
