// Stands for a mail server. The app binding-examples tests the module for SMTP.
export default { send: async ({ to }) => ({ messageId: `for ${to}` }) };
