import pg from 'pg';
import postgres from 'postgres';

const url = (env) => `postgres://app:secret@${env.SERVICE}/postgres`;

export default {
  async pg({ env, ctx }) {
    const client = new pg.Client({ connectionString: url(env), ssl: true });
    await client.connect();
    const { rows } = await client.query('select $1::text as body, ssl from pg_stat_ssl where pid = pg_backend_pid()', ['Grüße']);
    ctx.waitUntil(client.end());
    return rows;
  },
  async 'postgres.js'({ env, ctx }) {
    const sql = postgres(url(env), { ssl: true, max: 1 });
    const rows = await sql`select ${'Grüße'}::text as body, ssl from pg_stat_ssl where pid = pg_backend_pid()`;
    ctx.waitUntil(sql.end());
    return rows;
  },
};
