import { createServer } from 'node:http';
import pg from 'pg';
import postgres from 'postgres';
import { ca } from './certificates.mjs';

const connectionString = `postgres://app:secret@${process.env.SERVICE}/postgres`;
const pool = new pg.Pool({ connectionString, ssl: { ca }, application_name: 'pool' });
const sql = postgres(connectionString, { ssl: { ca }, max: 1 });
pool.on('error', () => {}); // an idle connection was closed

const session = 'select pid, ssl from pg_stat_ssl where pid = pg_backend_pid()';
const lastPid = new Map();

/** Reports whether the previous request for a driver used the same server process. */
function describe(driver, [{ pid, ssl }]) {
  const reused = lastPid.get(driver) === pid;
  lastPid.set(driver, pid);
  return { reused, ssl };
}

const routes = {
  '/query': async () => (await pool.query('select $1::text as word', ['Grüße'])).rows,
  '/pg': async () => describe('pg', (await pool.query(session)).rows),
  '/postgres': async () => describe('postgres', await sql.unsafe(session)),
  '/error': () => pool.query('select * from missing').catch((error) => error.code),
  '/terminate': async () => (await sql`select pg_terminate_backend(pid, 5000) from pg_stat_activity where application_name = 'pool'`).length > 0,
};

createServer(async (req, res) => res.end(JSON.stringify(await routes[req.url]()))).listen(process.env.PORT, process.env.HOST);
