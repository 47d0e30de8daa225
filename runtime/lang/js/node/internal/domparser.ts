// The browser build of the AWS SDK parses responses with DOMParser. Other packages take that global as a sign that they
// run in a browser, so it is installed only if the program checks for XML parser errors, as the SDK does.
//perigee:provides parsererror
import { DOMParser as XMLParser } from '../../../modules/npm/xmldom.js';
import { notSupported } from './errors.ts';

class DOMParser {
  /** As in a browser, malformed XML gives a document with a parsererror element. */
  parseFromString(text: string, type: string): unknown {
    if (!/[/+]xml$/.test(type)) throw notSupported(`DOMParser for ${type}`, 'use a package such as linkedom');
    const parser = new XMLParser({
      onError(level: string, message: string) {
        if (level !== 'warning') throw new Error(message);
      },
    });
    try {
      return parser.parseFromString(text, type);
    } catch (error) {
      return parser.parseFromString(`<parsererror>${String(error).replace(/[&<>]/g, ' ')}</parsererror>`, type);
    }
  }
}

Object.assign(globalThis, { DOMParser });
