import { unsupported } from './internal/errors.ts';

export = Object.assign(console, unsupported('console', ['Console'], 'use the global console'));
