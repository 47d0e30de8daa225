// Forwards the mail for support@ to the team, and tells the team about the mail for sales@.
export default {
  async email(message, env) {
    const [mailbox] = message.to.split(/[+@]/);
    if (mailbox === 'support') {
      await message.forward(env.TEAM);
    } else if (mailbox === 'sales') {
      await env.EMAIL.send({
        from: message.to,
        to: env.TEAM,
        subject: `New inquiry from ${message.from}`,
        text: 'The message is attached.',
        attachments: [{ filename: 'inquiry.eml', type: 'message/rfc822', content: await new Response(message.raw).arrayBuffer() }],
      });
    } else {
      message.setReject('No such mailbox');
    }
  },
} satisfies Perigee.Handler;
