import { createServer } from 'node:http';
import pg from 'pg';
import postgres from 'postgres';
import { ca } from './certificates.mjs';

const connectionString = `postgres://app:secret@${process.env.SERVICE}/postgres`;
const pool = new pg.Pool({ connectionString, ssl: { ca }, enableChannelBinding: true });
const sql = postgres(connectionString, { ssl: { ca } });

// Many servers only listen after their first query.
await pool.query('create table if not exists notes (id serial, body text)');

const routes = {
  async '/pg'() {
    await pool.query('insert into notes (body) values ($1)', ['Grüße']);
    return (await pool.query('select id, body, ssl from notes, pg_stat_ssl where pid = pg_backend_pid() order by id')).rows;
  },
  '/postgres': () => sql.begin((tx) => tx`select body, ssl from notes, pg_stat_ssl where pid = pg_backend_pid() and id = ${2}`),
  '/large': async () => (await sql`select repeat('x', 100) from generate_series(1, 5000)`).length,
  '/untrusted': () => new pg.Client({ connectionString, ssl: true }).connect().catch((error) => error.code),
};

createServer(async (req, res) => res.end(JSON.stringify(await routes[req.url]()))).listen(process.env.PORT, process.env.HOST);
