import { ipAddress, waitUntil } from '@vercel/functions';

const note = `${process.env.MOCK}/note/event`;

export function POST(request) {
  waitUntil(fetch(`${process.env.MOCK}/slow?ms=100`).then(() => fetch(note, { method: 'PUT', body: `recorded for ${ipAddress(request)}` })));
  return new Response('thanks');
}

export async function GET() {
  return new Response(await (await fetch(note)).text());
}
