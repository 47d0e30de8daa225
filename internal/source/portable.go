package source

import "bytes"

// hostDependentAPIs lists the embedded modules that call into Perigee's host, and how each API is limited in a portable
// component, which cannot.
var hostDependentAPIs = []struct{ module, limitation string }{
	{"js/crypto/install.ts", "crypto.subtle only has digest, and importKey, sign and verify for HMAC, RSASSA-PKCS1-v1_5 and ECDSA"},
	{"js/crypto/digest-stream.ts", "crypto.DigestStream is not available"},
	{"js/node/crypto/exports.ts", "node:crypto only has the random functions and timingSafeEqual"},
	{"js/compression/install.ts", "CompressionStream and DecompressionStream lack brotli and do not detect truncated input"},
	{"js/node/zlib/exports.ts", "node:zlib is not available"},
	{"js/net/connection.ts", "node:net, node:tls and cloudflare:sockets cannot connect"},
	{"js/node/dns/promises.ts", "node:dns is not available"},
	{"js/intl/install.ts", "Intl is not available, and the toLocale… methods and localeCompare accept no locale or options"},
	{"js/intl/normalize.ts", "String.prototype.normalize is not available"},
}

// PortableLimitations describes the APIs that the program refers to and that a portable component lacks.
func (p *Program) PortableLimitations() (limitations []string) {
	for _, api := range hostDependentAPIs {
		// The source map lists the modules that contributed code.
		if bytes.Contains(p.Files[sourceMapName], []byte(quoteJS(embeddedNamespace+":"+api.module))) {
			limitations = append(limitations, api.limitation)
		}
	}
	return limitations
}
