// The engine's toLowerCase always maps the Greek Σ to σ, although it must become ς at the end of a word.

import { hasHost, host } from '../host.ts';
import { define, mapWellFormed, thisString } from './builtin.ts';

const engineLowerCase = String.prototype.toLowerCase;
const noLocale = '{}';

const lowerCaseInHost = (text: string): string => host('intl.changeCase', noLocale, false, text);

function toLowerCase(this: unknown): string {
  const lower = engineLowerCase.call(this);
  return lower === this || !lower.includes('σ') ? lower : mapWellFormed(thisString(this), lowerCaseInHost);
}

if (hasHost) define(String.prototype, { toLowerCase });
