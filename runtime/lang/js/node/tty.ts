import { unsupported } from './internal/errors.ts';

export = { ...unsupported('tty', ['ReadStream', 'WriteStream']), isatty: () => false };
