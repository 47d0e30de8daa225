// cloudflare:email. Frameworks such as agents import it whether or not the app sends mail.

export function EmailMessage(): never {
  throw new TypeError('Perigee does not support Email Routing: send mail through SMTP or an HTTP API');
}
