import { cookies } from 'next/headers';

export async function POST(request) {
  const { theme } = await request.json();
  (await cookies()).set('theme', theme);
  return Response.json({ theme });
}
