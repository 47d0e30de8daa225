// Applies the address lists of a send_email binding to the module that supplies it. Apps rely on them, for example to
// keep a contact form from mailing anyone else.
import { EmailMessage } from '../cloudflare/email.ts';

type Address = string | { email: string };
type Addresses = Address | Address[] | undefined;

/** An EmailMessage, or the fields from which the sender composes one. */
interface Outgoing {
  from: Address;
  to?: Addresses;
  cc?: Addresses;
  bcc?: Addresses;
}

export interface Sender {
  send(message: Outgoing): Promise<unknown>;
}

/** A list that is null allows every address. */
export interface Restrictions {
  /** The recipient of a message that names none, or ''. */
  destination: string;
  recipients: string[] | null;
  senders: string[] | null;
}

export function restrictSender(name: string, sender: Sender, { destination, recipients, senders }: Restrictions): Sender {
  function check(direction: string, fields: Addresses[], allowed: string[] | null): void {
    if (!allowed) return;
    for (const address of fields.flatMap((field) => field ?? []).map(bareAddress)) {
      if (allowed.some((a) => a.toLowerCase() === address.toLowerCase())) continue;
      throw new Error(`email ${direction} ${address} not allowed: add the address to the binding ${name} in the Wrangler configuration`);
    }
  }

  return {
    async send(message) {
      if (destination && !message.to) {
        message = message instanceof EmailMessage ? new EmailMessage(message.from, destination, message.raw) : { ...message, to: destination };
      }
      check('from', [message.from ?? ''], senders);
      check('to', [message.to, message.cc, message.bcc], recipients);
      return sender.send(message);
    },
  };
}

/** Removes a display name. Text that could contain a second address stays whole, and so matches no list. */
function bareAddress(address: Address): string {
  if (typeof address !== 'string') return address.email;
  return /^(?:[^<>@,;:"]*|"[^"\\]*" *)<([^<>]+)>$/.exec(address)?.[1] ?? address;
}
