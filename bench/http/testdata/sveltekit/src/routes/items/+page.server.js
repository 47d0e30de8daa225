export const load = () => ({ rows: Array.from({ length: 50 }, (_, id) => ({ id, name: `item ${id}` })) });
