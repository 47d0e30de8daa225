import assert from '../../modules/npm/assert.js';
import { unsupported } from './internal/errors.ts';

export = Object.assign(assert, unsupported('assert', ['CallTracker', 'partialDeepStrictEqual']));
