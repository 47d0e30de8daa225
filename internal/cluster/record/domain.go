package record

import "github.com/perigee-edge/perigee"

// Domain claims a customer's host for a function, or withdraws that claim. The latest record for each Function and Host
// wins. A user's key signs it, or a node on behalf of the function.
type Domain struct {
	Function string `json:"function"`
	Host     string `json:"host"`
	Removed  bool   `json:"removed,omitempty"`

	// Restored says that an operator's key only repeats somebody else's claim from a backup, and does not vouch for it.
	Restored bool `json:"restored,omitempty"`

	// These are set only if a node has signed.
	Deployment perigee.Digest `json:"deployment,omitzero"` // ID of the Pointer record that was in effect on that node
	Chain      [][]byte       `json:"chain,omitempty"`     // DER certificates of the node, leaf first, without the root
}

// DomainState is an issuer's report on a Domain. Of those for one Function and Host, the one with the latest certificate
// wins, so that an issuer that has missed a record cannot discard a certificate.
type DomainState struct {
	Function string                 `json:"function"`
	Host     string                 `json:"host"`
	Claimed  HLC                    `json:"claimed"` // the timestamp of the Domain record; a later removal ends this record too
	Progress perigee.DomainProgress `json:"progress"`
	Chain    [][]byte               `json:"chain"` // DER certificates of the issuer, leaf first, without the root

	// These are set once the domain has a certificate.
	Certificates [][]byte `json:"certificates,omitempty"` // DER, leaf first
	Sealed       []byte   `json:"sealed,omitempty"`       // the key: an identity.Envelope whose version is Progress.Issued
}

func (*Domain) kind() Kind      { return KindDomain }
func (*DomainState) kind() Kind { return KindDomainState }
