import { createClient } from 'npm:@supabase/supabase-js@2';

export const todos = () => createClient(Deno.env.get('MOCK')!, 'key').from('todos');
