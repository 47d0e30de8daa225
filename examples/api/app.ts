// Serves the European Central Bank's exchange rates as JSON: GET /USD or GET /USD?amount=12.50. The function runs only
// in Europe and calls a single origin.
type Env = { RATES: string };

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    const url = new URL(request.url);
    const currency = url.pathname.slice(1).toUpperCase();
    if (!/^[A-Z]{3}$/.test(currency)) return problem(404, 'specify a currency, such as /USD');
    const amount = Number(url.searchParams.get('amount') ?? 1);
    if (!Number.isFinite(amount)) return problem(400, 'amount must be a number');

    const upstream = await fetch(env.RATES);
    if (!upstream.ok) return problem(502, `the bank answered with ${upstream.status}`);
    const rate = new RegExp(`currency='${currency}' rate='([0-9.]+)'`).exec(await upstream.text());
    if (!rate) return problem(404, `the bank has no rate for ${currency}`);
    return Response.json({ currency, amount: Number((amount * Number(rate[1])).toFixed(2)), for: `${amount} EUR` }, { headers: { 'cache-control': 'max-age=3600' } });
  },
};

const problem = (status: number, error: string) => Response.json({ error }, { status });
