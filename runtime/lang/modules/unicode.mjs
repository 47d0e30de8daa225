// Generates unicode.txt.gz, the Unicode properties for regular expressions (see ../../../builder/source/regexp.go). Each line has three
// fields, separated by tabs: all spellings of a property, its code point ranges, and its multi-character strings.
import { writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { gzipSync } from 'node:zlib';
import propertyAliases from 'unicode-property-aliases-ecmascript';

const require = createRequire(import.meta.url);
const valueAliases = require('unicode-match-property-value-ecmascript/data/mappings.js');

const namesOf = (name, aliases) => [...new Set([name, ...[...aliases.keys()].filter((alias) => aliases.get(alias) === name)])];

function spellings(property, value) {
  if (!valueAliases.has(property)) return namesOf(value, propertyAliases);
  const prefixes = namesOf(property, propertyAliases).map((name) => `${name}=`);
  if (property === 'General_Category') prefixes.push('');
  return prefixes.flatMap((prefix) => namesOf(value, valueAliases.get(property)).map((name) => prefix + name));
}

const escape = (text) => [...text].map((character) => `\\u{${character.codePointAt(0).toString(16)}}`).join('');

let table = '';
for (const [property, values] of require('regenerate-unicode-properties')) {
  for (const value of values) {
    const { characters, strings = [] } = require(`regenerate-unicode-properties/${property}/${value}.js`);
    // The data alternates between the first code point of a range and the first one after it.
    const ranges = characters.data.map((point, i, all) => point - (all[i - 1] ?? 0));
    table += `${spellings(property, value).join(' ')}\t${ranges.join(' ')}\t${strings.map(escape).join('|')}\n`;
  }
}
writeFileSync(new URL('unicode.txt.gz', import.meta.url), gzipSync(table, { level: 9 }));
