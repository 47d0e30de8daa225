package admin

import "crypto/ed25519"

// Person is the former name of UserClient.
//
// Deprecated: Use [UserClient].
type Person = UserClient

// NewPerson is the former name of NewUserClient.
//
// Deprecated: Use [NewUserClient].
func NewPerson(c *Client, key ed25519.PrivateKey, genesis []byte) (*UserClient, error) {
	return NewUserClient(c, key, genesis)
}

// Passing is the former name of Passthrough.
//
// Deprecated: Use [Passthrough].
type Passing = Passthrough
