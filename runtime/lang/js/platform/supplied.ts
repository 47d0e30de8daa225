// Bindings that the project's own modules supply (builder/source/supplied.go).
import { config, setBinding } from './config.ts';
import { restrictSender, type Restrictions, type Sender } from './email-sender.ts';

/** The default export of each such module. */
export const supplied = new Map<string, unknown>();

export function supply(name: string, value: unknown): void {
  if (value == null) throw new TypeError(`the default export of the module for ${name} is ${value}: export the binding, as in export default { … }`);
  supplied.set(name, value);

  const binding = config.bindings?.find((b) => b.name === name);
  if (!binding) return;
  const restrictions = binding.props as Restrictions | undefined;
  setBinding(name, restrictions ? restrictSender(name, value as Sender, restrictions) : value);
}
