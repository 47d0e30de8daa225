/** Adds a guest and returns all guests. Without a bucket, it returns only the new one. */
export async function sign(name: string): Promise<string> {
  const url = process.env.GUESTS_URL;
  if (!url) return name;

  const earlier = await fetch(url);
  const guests = earlier.status === 404 ? name : `${await earlier.text()}, ${name}`;
  const stored = await fetch(url, { method: "PUT", body: guests });
  if (!stored.ok) throw new Error(`storing the guests: status ${stored.status}`);
  return guests;
}
