import { WorkflowEntrypoint } from 'cloudflare:workers';

const CREATE_TABLE = 'CREATE TABLE IF NOT EXISTS letters (letter TEXT)';

export class Letters extends WorkflowEntrypoint {
  async run(_, step) {
    for (;;) {
      const { payload } = await step.waitForEvent('wait', { type: 'letter' });
      await step.do('note', async () => {
        await this.env.DB.exec(CREATE_TABLE);
        await this.env.DB.prepare('INSERT INTO letters VALUES (?)').bind(payload).run();
      });
    }
  }
}

export default {
  async fetch(_, env) {
    await env.DB.exec(CREATE_TABLE);
    const rows = await env.DB.prepare('SELECT letter FROM letters ORDER BY rowid').raw();
    return new Response(rows.flat().join(''));
  },
};
