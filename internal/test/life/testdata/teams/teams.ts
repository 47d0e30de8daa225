// Keeps each team's notes in the EU. POST /teams/NAME writes the ID in its body, and GET /stored/teams/NAME lists the IDs.
type Env = { TEAMS: Perigee.Databases };

const inEU = { jurisdiction: 'eu' };

async function handle(request: Request, { TEAMS }: Env): Promise<Response> {
  const [, name] = /\/teams\/(.+)/.exec(new URL(request.url).pathname) ?? [];
  if (!name) return new Response('ok');

  // The test searches the disks for this text, which is in no other file.
  const prefix = `${name} wrote `;
  if (request.method === 'GET') {
    const notes = await TEAMS.get(name, inEU).prepare('SELECT text FROM notes').all<{ text: string }>();
    return Response.json(notes.results.map((note) => note.text.slice(prefix.length)));
  }

  await TEAMS.create(name, inEU);
  await TEAMS.get(name, inEU).prepare('INSERT INTO notes VALUES (?)').bind(prefix + (await request.text())).run();
  return new Response('ok');
}

export default {
  fetch: (request: Request, env: Env) => handle(request, env).catch((error) => new Response(`teams: ${error}`, { status: 500 })),
};
