package manifest

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"

	"github.com/perigee-edge/perigee"
)

// This file derives the values with which gateways check the manifest key password_secret. It does no I/O.
//
// A secret reaches only the nodes that may run its function, but every gateway inside the function's residency has to check
// passwords. Gateways therefore work with a digest:
//
//	digest = HMAC-SHA256(the secret's encrypted envelope, password)
//	cookie = HMAC-SHA256(digest, function name), in unpadded Base64 for URLs
//
// The envelope is random and unknown to clients, so they cannot turn a guess into a cookie to evade the limit on guesses. It
// also changes whenever the secret is set, which ends all sessions. Nodes of different releases must agree on both values.

// PasswordDigestSize is the length of a digest in bytes.
const PasswordDigestSize = sha256.Size

// PasswordDigest returns the digest of a password, or of a guess, for one version of a secret.
func PasswordDigest(secret *perigee.Secret, password string) []byte {
	return mac(secret.Sealed, password)
}

// PasswordCookie returns the value of the cookie that proves a login. Previews may share a secret, but not their cookies.
func PasswordCookie(digest []byte, function string) string {
	return base64.RawURLEncoding.EncodeToString(mac(digest, function))
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}
