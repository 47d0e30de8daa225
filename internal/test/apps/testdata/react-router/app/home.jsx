import { Suspense } from 'react'
import { Await, createCookie, redirect } from 'react-router'
const who = () => createCookie('who', { secrets: ['k'] })
export const loader = async ({ request }) => ({ name: (await who().parse(request.headers.get('cookie'))) ?? 'guest', late: new Promise((r) => setTimeout(r, 50, 'reviews')) })
export const action = async ({ request }) => redirect('/', { headers: { 'set-cookie': await who().serialize((await request.formData()).get('name')) } })
export default function Home({ loaderData: d }) { return <main><h1>{d.name}</h1><Suspense><Await resolve={d.late}>{(v) => <p>{v}</p>}</Await></Suspense></main> }
