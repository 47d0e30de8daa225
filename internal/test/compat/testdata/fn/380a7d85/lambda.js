export const main = async () => ({ statusCode: 204 });
