import nodemailer from 'nodemailer';

const transport = nodemailer.createTransport(`smtp://app:secret@${process.env.SERVICE}?requireTLS=true`);

export default {
  async fetch() {
    const { accepted, response } = await transport.sendMail({ from: 'shop@shop.test', to: 'user@shop.test', subject: 'Order', text: 'Grüße' });
    return Response.json({ accepted, response });
  },
};
