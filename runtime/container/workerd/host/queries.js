// Tells the queries of a late timer (late.js) from what a pool writes to keep a socket alive or to close it. It knows the protocols
// of PostgreSQL, MySQL, MongoDB and Redis. Anything else passes.
import { Buffer } from 'node:buffer';
import { refusedCall, warnOfRefusal } from './late.js';

/** Query and Parse of PostgreSQL; COM_QUERY and COM_STMT_PREPARE of MySQL. */
const statementStarts = [/^[QP]\0/, /^[^]{2}\0\0[\x03\x16]/];

/** A statement that is empty or a comment, or that selects only a constant. */
const sqlPing = /[\0-\x1f]\s*(;|--[^\n\0]*|(\/\* ping \*\/\s*)?select\s+(\d+|now\(\)|version\(\))(\s+as\s+\w+)?\s*;?)\s*(\0|$)|^Q\0\0\0\x05/i;

/** PostgreSQL's Bind with parameters; MySQL's COM_STMT_EXECUTE; a write in MongoDB's OP_MSG. */
const otherQueries = [/^B\0[^]{3}[^\0]*\0[^\0]*\0(?!\0{4})/, /^[^]{2}\0\0\x17/, /^[^]{12}\xdd\x07\0\0[^]{9}\x02(insert|update|delete|findAndModify)\0/];

const redisStart = /^\*\d+\r\n\$/;
const redisUpkeep = /^(ping|quit|echo|info|role|time|cluster|sentinel|client|[ps]?unsubscribe)$/i;

/** Terminate of PostgreSQL, COM_QUIT of MySQL, and QUIT of Redis. */
const goodbyes = ['X\0\0\0\x04', '\x01\0\0\0\x01', '*1\r\n$4\r\nQUIT\r\n', '*1\r\n$4\r\nquit\r\n'];

/**
 * Reports whether a client ends its session with this data.
 * @param {unknown} data
 */
export function isGoodbye(data) {
  return data instanceof Uint8Array && goodbyes.some((text) => text.length === data.length && text === String.fromCharCode(...data));
}

/**
 * Returns what to send in place of a late timer's data, or throws.
 * @param {unknown} data
 */
export function screenLateWrite(data) {
  if (!(data instanceof Uint8Array)) return data;

  const text = Buffer.from(data.buffer, data.byteOffset, data.byteLength).toString('latin1');
  if (redisStart.test(text)) return screenRedis(text) ?? data;

  const isStatement = statementStarts.some((start) => start.test(text));
  const isQuery = isStatement ? !sqlPing.test(text) : otherQueries.some((query) => query.test(text));
  if (!isQuery) return data;

  warnOfRefusal();
  throw new Error(refusedCall);
}

/**
 * An error on the socket would fail the commands of other requests, and drivers send theirs again after reconnecting. So each
 * refused command is replaced with an unknown one, which the server quotes in its error.
 * @param {string} text
 * @returns {Uint8Array | undefined} the replacement, if there is one
 */
function screenRedis(text) {
  const commands = splitRedis(text);
  const isUpkeep = commands?.every(({ name }) => redisUpkeep.test(name));
  if (isUpkeep) return undefined;

  warnOfRefusal();
  if (!commands) throw new Error(refusedCall);

  const unknown = `*1\r\n$${refusedCall.length}\r\n${refusedCall}\r\n`;
  return Buffer.from(commands.map(({ name, whole }) => (redisUpkeep.test(name) ? whole : unknown)).join(''), 'latin1');
}

/**
 * Returns undefined unless the text consists of complete commands.
 * @param {string} text
 */
function splitRedis(text) {
  let at = 0;

  function readLength() {
    const end = text.indexOf('\r\n', at);
    const length = end < 0 ? NaN : Number(text.slice(at + 1, end));
    at = end + 2;
    return length;
  }

  const commands = [];
  while (at < text.length) {
    const start = at;
    const count = readLength();
    if (!(count > 0)) return undefined;

    let name = '';
    for (let i = 0; i < count; i++) {
      const length = readLength();
      if (!(length >= 0) || at + length + 2 > text.length) return undefined;

      name ||= text.slice(at, at + length);
      at += length + 2;
    }
    commands.push({ name, whole: text.slice(start, at) });
  }
  return commands;
}
