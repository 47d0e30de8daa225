// node:url is unenv's port of the Node.js source. The domain functions there skip validation and case folding.
import { toUnicode } from 'node:punycode';
import url from '../../modules/npm/url.js';

function domainToASCII(domain: string): string {
  try {
    return new URL(`ws://${domain}`).hostname;
  } catch {
    return '';
  }
}

export = { ...url, domainToASCII, domainToUnicode: (domain: string) => toUnicode(domainToASCII(domain)) };
