import path from '../../modules/npm/path.js';
import { unsupported } from './internal/errors.ts';

const functions = Object.entries(path).flatMap(([name, value]) => (typeof value === 'function' ? [name] : []));

export = Object.assign(path, unsupported('path', ['matchesGlob']), {
  toNamespacedPath: (name: string) => name,
  win32: { ...unsupported('path.win32', functions), sep: '\\', delimiter: ';' },
});
