// Recognizes the sockets that hold no lock, by their traffic. Closing one early helps nobody, and it may be a global client.

/** PostgreSQL's ReadyForQuery outside a transaction, and the end of a reply of Redis or another line protocol. */
const idleEndings = ['Z\0\0\0\x05I', '\r\n'];

/** PostgreSQL's ReadyForQuery in a transaction, and in one that has failed. */
const transactionEndings = ['Z\0\0\0\x05T', 'Z\0\0\0\x05E'];

const maxQueryBytes = 1024;

const decoder = new TextDecoder();

/**
 * @param {unknown} reply
 * @param {string[]} endings
 */
function endsWithAny(reply, endings) {
  if (!(reply instanceof Uint8Array)) return false;

  const ending = String.fromCharCode(...reply.subarray(-idleEndings[0].length));
  return endings.some((known) => ending.endsWith(known));
}

/** @param {unknown} reply */
export const leavesNoLock = (reply) => endsWithAny(reply, idleEndings);

/** @param {unknown} query */
const textOf = (query) => (query instanceof Uint8Array ? decoder.decode(query.subarray(0, maxQueryBytes)) : '');

/**
 * PostgreSQL's advisory locks outlive a transaction.
 * @param {unknown} query
 */
export const takesSessionLock = (query) => /advisory_lock/i.test(textOf(query));

/** MySQL's COM_QUERY follows the three bytes of its length and the packet number 0. */
const mysqlQuery = /^.{1,3}\0\x03(?:\0\x01)?\s*(?:(begin|start transaction|lock tables?)|commit|rollback(?! to)|unlock tables?)\b/is;

/** The locks that the traffic of a socket to PostgreSQL or MySQL proves. */
export class Locks {
  named = 0;
  isInTransaction = false;

  get areHeld() {
    return this.named > 0 || this.isInTransaction;
  }

  /** @param {unknown} query */
  noteQuery(query) {
    const text = textOf(query);
    if (/advisory_lock|\bget_lock\(/i.test(text)) this.named++;
    if (/advisory_unlock|\brelease_lock\(/i.test(text) && this.named > 0) this.named--;
    if (/advisory_unlock_all|release_all_locks/i.test(text)) this.named = 0;

    const statement = mysqlQuery.exec(text);
    if (statement) this.isInTransaction = statement[1] !== undefined;
  }

  /** @param {unknown} reply */
  noteReply(reply) {
    if (endsWithAny(reply, transactionEndings)) this.isInTransaction = true;
    else if (endsWithAny(reply, idleEndings.slice(0, 1))) this.isInTransaction = false;
  }
}
