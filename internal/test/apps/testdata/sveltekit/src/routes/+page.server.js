import { redirect } from '@sveltejs/kit'
export const load = ({ cookies }) => ({ name: cookies.get('name') ?? 'guest' })
export const actions = { async default({ request, cookies }) { cookies.set('name', (await request.formData()).get('name'), { path: '/', secure: false }); redirect(303, '/') } }
