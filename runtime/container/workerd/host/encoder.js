// React's stream renderer encodes each tag and each text by itself. For every result, workerd allocates a buffer outside the heap,
// which the garbage collector must then track and free. V8 keeps the short arrays that JavaScript creates inside the heap.
const maxBytesInHeap = 64;

const NativeUint8Array = Uint8Array;

/** The latest receiver that workerd has accepted. instanceof would also accept a proxy, or an object with the same prototype. */
let checkedEncoder = new TextEncoder();

TextEncoder.prototype.encode = new Proxy(TextEncoder.prototype.encode, {
  apply(encode, encoder, [text]) {
    const isShort = typeof text === 'string' && text.length <= maxBytesInHeap;
    if (!isShort || encoder !== checkedEncoder) {
      const encoded = encode.call(encoder, text);
      checkedEncoder = encoder;
      return encoded;
    }

    const bytes = new NativeUint8Array(text.length);
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i);
      if (code > 0x7f) return encode.call(encoder, text);
      bytes[i] = code;
    }
    return bytes;
  },
});
