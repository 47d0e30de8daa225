package join

import (
	"github.com/perigee-edge/perigee"
)

// The join protocol uses CBOR bodies over ALPN perigee-join/1. Only the server presents a certificate. The client
// authenticates with proofs in the body, which are bound to the connection (identity.JoinProof).
//
//	GET  /genesis  the genesis record, whose digest is in the token
//	POST /name     nodeIDRequest -> nodeIDReply: choose an unused node ID
//	POST /join     signed joinRequest -> joinReply: redeem a node token
//	POST /login    signed loginRequest -> loginReply: redeem a user token
//	POST /renew    signed renewRequest -> renewReply: renew a node certificate, even if it has expired
//
// If the response to a join or login is lost, the client retries with the same key. Only that key can repeat the
// request.

type nodeIDRequest struct {
	Token       perigee.KeyID  `json:"token"`
	RequestedID perigee.NodeID `json:"want"`   // "" = the cluster chooses <region>-<n>
	PublicKey   []byte         `json:"public"` // the node's key; a retry with the same key gets the same ID
}

type nodeIDReply struct {
	ID     perigee.NodeID `json:"id"`
	Region perigee.Region `json:"region"`
}

type joinRequest struct {
	Token           perigee.KeyID  `json:"token"`
	ID              perigee.NodeID `json:"id"`
	PublicKey       []byte         `json:"public"`    // the node's key
	RedeemSignature []byte         `json:"redeem"`    // the token key's signature over record.RedeemMessage
	Advertise       string         `json:"advertise"` // the node's mesh address; an empty host means the observed IP
}

type seedPeer struct {
	ID   perigee.NodeID `json:"id"`
	Addr string         `json:"addr"`
}

type joinReply struct {
	Unreachable bool `json:"unreachable,omitempty"` // the cluster could not connect to Advertise

	Chain          [][]byte   `json:"chain"`
	GossipKey      []byte     `json:"gossip_key"`
	Advertise      string     `json:"advertise"` // the address that the cluster reached
	Seeds          []seedPeer `json:"seeds"`
	IntermediateCA []byte     `json:"signer,omitempty"` // the intermediate CA, for signers only
	WebCA          []byte     `json:"web,omitempty"`

	Settings InheritedSettings `json:"settings"`
}

type loginRequest struct {
	Token           perigee.KeyID `json:"token"`
	PublicKey       []byte        `json:"public"` // the user's key
	RedeemSignature []byte        `json:"redeem"`
}

type loginReply struct {
	Key   perigee.KeyID `json:"key"`
	Role  string        `json:"role"`
	Addrs []string      `json:"addrs"` // node addresses to connect to
}

type renewRequest struct {
	Chain [][]byte `json:"chain"` // the certificate to renew, which may have expired
}

// membershipRequest asks whether the sender was removed from the cluster.
type membershipRequest struct {
	Chain [][]byte `json:"chain"` // the sender's certificate, which may have expired
}

type membershipReply struct {
	Records [][]byte `json:"records"` // the removal records; empty if the node is still a member
}

type renewReply struct {
	Chain [][]byte `json:"chain"`
}

// signedRequest wraps a request with proofs of key possession (identity.JoinProof over Body).
type signedRequest struct {
	Body         []byte `json:"body"`
	Proof        []byte `json:"proof"`           // signed by the token's key or the certificate's key
	KeySignature []byte `json:"owner,omitempty"` // signed by the key being registered
}

type joinError struct {
	Error             string `json:"error"`
	RetryAddr         string `json:"dial,omitempty"`  // retry at this address
	IDTaken           bool   `json:"taken,omitempty"` // the node ID is taken; choose another
	JoinerUnreachable bool   `json:"deaf,omitempty"`  // the queried node could not reach the joining machine
	Retryable         bool   `json:"again,omitempty"` // retry shortly with the same token
}

// SeedFile is the content of seeds.rec, which a join writes for the node's first start.
type SeedFile struct {
	Advertise string     `json:"advertise"`
	Local     uint16     `json:"local"` // UDP port that the node listened on when it joined; Advertise is valid only for this port
	Own       bool       `json:"own"`   // Advertise was a local address, without NAT
	Seeds     []seedPeer `json:"seeds"`

	// BehindNAT is set if Advertise belonged to a router that did not forward the mesh port. Releases before 0.7 never set it.
	BehindNAT bool `json:"behind_nat,omitempty"`
}

// Joined reports whether the node joined with a token rather than creating the cluster.
func (f *SeedFile) Joined() bool { return f.Advertise != "" }
