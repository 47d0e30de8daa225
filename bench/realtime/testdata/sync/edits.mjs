// Prints the updates of a client that adds rows to a table and changes their cells, and the resulting document.
import * as Y from 'yjs';

const doc = new Y.Doc();
const rows = doc.getArray('rows');
/** @type {string[]} */
const updates = [];
doc.on('update', (update) => updates.push(Buffer.from(update).toString('base64')));
for (let i = 0; i < 100; i++) {
  rows.push([new Y.Map([['title', `row ${i}`], ['done', false]])]);
  rows.get(i >> 1).set('title', `changed ${i}`);
}
console.log(JSON.stringify({ updates, document: JSON.stringify(rows) }));
