package source

import (
	"bytes"
	"slices"
	"strings"
)

// hostDependentAPIs lists the APIs that call into Perigee's host, and how each is limited in a portable component, which
// cannot. A program refers to an API if it imports the module or contains one of the words.
var hostDependentAPIs = []struct{ module, words, limitation string }{
	{"js/node/crypto/exports.ts", "subtle SubtleCrypto CryptoKey", "crypto.subtle only has digest, and importKey, sign and verify for HMAC, RSASSA-PKCS1-v1_5 and ECDSA"},
	{"", "DigestStream", "crypto.DigestStream is not available"},
	{"js/node/crypto/exports.ts", "", "node:crypto only has the random functions and timingSafeEqual"},
	{"", "CompressionStream DecompressionStream", "CompressionStream and DecompressionStream lack brotli and detect truncated input only in gzip"},
	{"js/node/zlib/exports.ts", "", "node:zlib is not available"},
	{"js/net/connection.ts", "", "node:net, node:tls and cloudflare:sockets cannot connect"},
	{bcryptModule, "", "bcrypt is not available: use bcryptjs"},
	{argon2Module, "", "argon2 is not available"},
	{"js/node/dns/promises.ts", "", "node:dns is not available"},
	{
		"", "Intl localeCompare toLocaleString toLocaleDateString toLocaleTimeString toLocaleLowerCase toLocaleUpperCase",
		"Intl is not available, and the toLocale… methods and localeCompare accept no locale or options",
	},
	{"", "normalize", "String.prototype.normalize is not available"},
}

// PortableLimitations describes the APIs that the program refers to and that a portable component lacks.
func (p *Program) PortableLimitations() (limitations []string) {
	text := programText(p.unadaptedScript)
	for _, api := range hostDependentAPIs {
		// The source map lists the modules that contributed code.
		imported := api.module != "" && bytes.Contains(p.Files[sourceMapName], []byte(quoteJS(embeddedNamespace+":"+api.module)))
		if imported || slices.ContainsFunc(strings.Fields(api.words), func(word string) bool { return containsWord(text, word) }) {
			limitations = append(limitations, api.limitation)
		}
	}
	return limitations
}
