package certs

import "time"

// This file describes what a gateway finds wrong with its own web certificates. Package certs produces the
// findings, and package diagnosis reports them.

// Fault is a finding about the certificate that a gateway presents for one host.
type Fault struct {
	Host  string // a route's host, which may be a wildcard
	Kind  FaultKind
	Cause string // with the next step; equal for all hosts that have the same cause
	Since time.Time
}

// FaultKind says how a fault affects clients.
type FaultKind int

// The kinds of fault.
const (
	NoFault        FaultKind = iota
	Untrusted                // they get no valid public certificate
	RenewalOverdue           // they will get none after the certificate expires
	Doubtful                 // they need a root that browsers do not have
	PassedThrough            // their handshake takes place on another gateway
)
