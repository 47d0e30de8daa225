package hostcall

// StandardOps lists the operations of this package. The comment on each function gives its arguments.
var StandardOps = Ops{
	"close": closeResource,

	"hash.names":  hashNames,
	"hash.update": hashUpdate,
	"hash.digest": hashDigest,

	"bytes.equal":    bytesEqual,
	"bytes.compare":  bytesCompare,
	"bytes.index":    bytesIndex,
	"bytes.toText":   bytesToText,
	"bytes.fromText": bytesFromText,

	"kdf.pbkdf2":     kdfPBKDF2,
	"kdf.hkdf":       kdfHKDF,
	"kdf.scrypt":     kdfScrypt,
	"kdf.bcrypt":     kdfBcrypt,
	"kdf.argon2":     kdfArgon2,
	"kdf.argon2full": kdfArgon2, // earlier releases would ignore the last three arguments of kdf.argon2

	"cipher.blocks": cipherBlocksOp,
	"cipher.xor":    cipherXORKeyStream,
	"cipher.seal":   cipherSeal,
	"cipher.open":   cipherOpen,
	"cipher.wrap":   cipherWrap,
	"cipher.unwrap": cipherUnwrap,

	"key.generate": keyGenerate,
	"key.import":   keyImport,
	"key.export":   keyExport,
	"key.public":   keyExtractPublic,
	"key.sign":     keySign,
	"key.verify":   keyVerify,
	"key.recover":  keyRecoverSignedInput,
	"key.encrypt":  keyEncrypt,
	"key.decrypt":  keyDecrypt,
	"key.agree":    keyDeriveSharedSecret,

	"codec.compress":   codecCompress,
	"codec.decompress": codecDecompress,
	"codec.write":      codecWrite,
	"codec.read":       codecRead,
	"codec.crc32":      codecCRC32,

	"codec.lacksCoding": codecLacksCoding,

	"objectid.fromName": objectIDFromName,
	"objectid.new":      objectIDNew,
	"objectid.valid":    objectIDValid,

	"dns.query":  dnsQuery,
	"dns.wait":   dnsWait,
	"dns.result": dnsResult,

	"socket.connect":  socketConnect,
	"socket.startTLS": socketStartTLS,
	"socket.info":     socketInfo,
	"socket.wait":     socketWait,
	"socket.read":     socketRead,
	"socket.write":    socketWrite,
	"socket.end":      socketCloseWrite,

	"tls.open":    tlsOpen,
	"tls.decrypt": tlsDecrypt,
	"tls.encrypt": tlsEncrypt,
	"tls.info":    tlsStreamInfo,
}
